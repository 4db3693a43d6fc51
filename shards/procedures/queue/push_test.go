package queue_test

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
)

const (
	pushAcked       = flotillav1.PushOutcome_PUSH_OUTCOME_ACKNOWLEDGED
	pushDeferred    = flotillav1.PushOutcome_PUSH_OUTCOME_DEFERRED
	pushFailed      = flotillav1.PushOutcome_PUSH_OUTCOME_FAILED
	pushThrottled   = flotillav1.PushOutcome_PUSH_OUTCOME_THROTTLED
	pushGone        = flotillav1.PushOutcome_PUSH_OUTCOME_GONE
	pushNoResponse  = flotillav1.PushOutcome_PUSH_OUTCOME_NO_RESPONSE
	pushUnreachable = flotillav1.PushOutcome_PUSH_OUTCOME_UNREACHABLE
)

// withTarget returns a namespace whose queue "q" has a push target that allows four concurrent requests.
func withTarget(t *testing.T, settings *flotillav1.QueueSettings) *namespace {
	t.Helper()
	n := newNamespace(t, settings)
	n.changeTarget(internalv1.PushChange_PUSH_CHANGE_SET)
	return n
}

func (n *namespace) changeTarget(change internalv1.PushChange) {
	do[*internalv1.ChangePushResponse](n, &internalv1.ChangePushRequest{Queue: "q", Change: change, Record: &internalv1.PushTargetRecord{Settings: &flotillav1.PushSettings{
		Concurrency: 4, RetryPeriod: durationpb.New(72 * time.Hour), BackoffMin: durationpb.New(time.Second), BackoffMax: durationpb.New(time.Hour),
	}}})
}

func (n *namespace) pushed() []*flotillav1.Message {
	return do[*internalv1.SyncPushResponse](n, &internalv1.SyncPushRequest{Queue: "q", Limit: 100, WeightMax: 100}).GetMessages()
}

func (n *namespace) respond(outcome flotillav1.PushOutcome, delay time.Duration, messages ...*flotillav1.Message) {
	version := do[*internalv1.PushView](n, &internalv1.ReadPushRequest{Queue: "q"}).GetRecord().GetVersion()
	req := &internalv1.SyncPushRequest{Queue: "q"}
	for _, m := range messages {
		req.Results = append(req.Results, &internalv1.PushResult{
			Receipt: m.GetReceipt(), Version: version, DelayMs: uint64(delay.Milliseconds()),
			Attempt: &flotillav1.PushAttempt{MessageId: m.GetId(), Attempt: m.GetDeliveries(), Outcome: outcome, Error: "why"},
		})
	}
	do[*internalv1.SyncPushResponse](n, req)
}

func (n *namespace) signalsPush() bool {
	return slices.ContainsFunc(n.Signals, func(signal string) bool {
		name, ok := queue.PushSignal(string([]byte{queue.ID}) + signal)
		return ok && name == "q"
	})
}

func TestPushSenderIsWokenOnlyWhileMessagesAreWaiting(t *testing.T) {
	t.Parallel()
	n := withTarget(t, nil)
	require.Empty(t, n.Timers)
	n.send(text("purged")...)
	do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: "q"})
	n.send(text("a")...)
	for range 10 {
		require.True(t, n.signalsPush())
		n.pass(30 * time.Second)
	}
	n.respond(pushAcked, 0, n.pushed()...)
	n.pass(time.Hour)
	require.False(t, n.signalsPush())
	require.Empty(t, n.Timers)
	n.changeTarget(internalv1.PushChange_PUSH_CHANGE_DELETE)
	n.pass(time.Hour)
	require.Empty(t, n.Rows)
}

func TestPushConcurrencyLimitIsSharedByAllSenders(t *testing.T) {
	t.Parallel()
	n := withTarget(t, nil)
	n.send(text("pulled", "a", "b", "c", "d", "e", "f", "g")...)
	n.receive("q", 1)
	req := &internalv1.SyncPushRequest{Queue: "q", RequestId: "once", Limit: 100, WeightMax: 100}
	running := do[*internalv1.SyncPushResponse](n, req).GetMessages()
	require.Equal(t, "a b c d", bodies(do[*internalv1.SyncPushResponse](n, req).GetMessages()), "a retry gets the same messages")
	require.Empty(t, n.pushed())
	n.respond(pushDeferred, time.Hour, running[0])
	require.Zero(t, n.ack(running[1]))
	n.respond(pushAcked, 0, running[1])
	require.Equal(t, "e f", bodies(n.pushed()))
	n.pass(30 * time.Second) // simulate a sender that has failed and never reports its results
	require.True(t, n.signalsPush())
	require.Len(t, n.pushed(), 4)
	require.Zero(t, n.ack(running[0]))
}

func TestPushDeliveryObeysQueueLimits(t *testing.T) {
	t.Parallel()
	n := withTarget(t, &flotillav1.QueueSettings{Fifo: true, InFlightMax: 2})
	n.send(slices.Concat(of("x", "x1", "x2"), of("y", "y1"), of("z", "z1"))...)
	running := n.pushed()
	require.Equal(t, "x1 y1", bodies(running))
	n.respond(pushFailed, 0, running...)
	require.Equal(t, "z1", bodies(n.pushed()))
	n.pass(2 * time.Second)
	require.Contains(t, []string{"x1", "y1"}, bodies(n.pushed()))
}

func TestPushDeliveryRetriesAPoisonMessageForThreeDays(t *testing.T) {
	t.Parallel()
	for _, outcome := range []flotillav1.PushOutcome{pushFailed, pushThrottled, pushNoResponse} {
		// Without Retry-After, the delay doubles from 1 to 2,048 seconds, and is one hour after that. All delays have jitter.
		for retryAfter, attempts := range map[time.Duration]int{0: 1 + 12 + 71, 20 * time.Minute: 1 + 216, 12 * time.Hour: 1 + 6} {
			n := withTarget(t, nil)
			n.send(text("poison")...)
			for i, running := 0, n.pushed(); len(running) > 0 && i < 2*attempts; i, running = i+1, n.pushed() {
				n.respond(outcome, retryAfter, running...)
				n.pass(cmp.Or(retryAfter, min(time.Second<<min(i, 12), time.Hour)) * 79 / 100)
				require.Empty(t, n.pushed())
				n.pass(12 * time.Hour)
			}
			dead := n.receive("q/dead", 1)
			require.Len(t, dead, 1)
			require.InEpsilon(t, attempts, dead[0].GetDeadDeliveries(), 0.03)
			require.Equal(t, "why", dead[0].GetReason())
		}
	}
}

func TestPausedTimeDoesNotCountTowardThePushRetryPeriod(t *testing.T) {
	t.Parallel()
	n := withTarget(t, nil)
	n.send(text("a")...)
	for range 100 {
		n.respond(pushFailed, 12*time.Hour, n.pushed()...)
		n.changeTarget(internalv1.PushChange_PUSH_CHANGE_PAUSE)
		n.pass(12 * time.Hour)
		n.changeTarget(internalv1.PushChange_PUSH_CHANGE_RESUME)
	}
	require.Equal(t, "a", bodies(n.pushed()))
}

func TestAbandonedPushRequestUsesAConcurrencySlotUntilItsTimeout(t *testing.T) {
	t.Parallel()
	for _, remaining := range []time.Duration{5 * time.Second, 5 * time.Minute} {
		n := withTarget(t, &flotillav1.QueueSettings{DeliveriesMax: 1, DeadLetterQueue: "dead"})
		n.send(text("a", "b", "c", "d", "e")...)
		req := &internalv1.SyncPushRequest{Queue: "q"}
		for _, m := range n.pushed() {
			req.Results = append(req.Results, &internalv1.PushResult{Receipt: m.GetReceipt(), DelayMs: uint64(remaining.Milliseconds())})
		}
		do[*internalv1.SyncPushResponse](n, req)
		n.pass(remaining - time.Millisecond)
		require.Empty(t, bodies(n.pushed()))
		n.pass(time.Millisecond)
		require.True(t, n.signalsPush())
		require.Equal(t, "a b c d", bodies(n.pushed()))
	}
}

func TestPushTargetOutageDoesNotUseUpDeliveryAttempts(t *testing.T) {
	t.Parallel()
	// The map gives the queue's delivery limit for each outcome. pushNoResponse needs a higher limit, because such requests count as
	// deliveries until the push target is considered down.
	for outcome, deliveries := range map[flotillav1.PushOutcome]uint32{pushUnreachable: 1, pushThrottled: 1, pushNoResponse: 3} {
		n := withTarget(t, &flotillav1.QueueSettings{DeliveriesMax: deliveries, DeadLetterQueue: "dead"})
		n.send(&flotillav1.NewMessage{Body: []byte("urgent"), Priority: 9})
		n.send(text(slices.Repeat([]string{"m"}, 99)...)...)
		requests := 0
		for i := range 630 {
			running := n.pushed()
			n.respond(outcome, 0, running...)
			if i < 30 {
				n.pass(10 * time.Millisecond)
				continue
			}
			requests += len(running)
			n.pass(time.Second)
		}
		require.Equal(t, 4+19, requests, "probes after 1, 3, 7 and 15 seconds, and then every 30 seconds")
		n.pass(30 * time.Second)
		require.True(t, n.signalsPush())
		require.Equal(t, "100 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
		probe := n.pushed()
		n.respond(pushAcked, 0, probe...)
		running := n.pushed()
		require.Len(t, running, 4)
		require.Contains(t, bodies(probe)+bodies(running), "urgent")
	}
}

func TestFailingPushTargetIsProbedWithAnUntriedMessage(t *testing.T) {
	t.Parallel()
	n := withTarget(t, nil)
	n.send(text("poison", "poison", "poison", "poison", "good")...)
	n.respond(pushThrottled, 0, n.pushed()...)
	n.pass(time.Second)
	require.Equal(t, "good", bodies(n.pushed()))
}

func TestPushDeliveryHonorsRetryAfter(t *testing.T) {
	t.Parallel()
	n := withTarget(t, nil)
	n.send(text("a")...)
	n.respond(pushThrottled, time.Minute, n.pushed()...)
	n.send(text("b", "c")...)
	n.pass(59 * time.Second)
	require.Empty(t, n.pushed())
	n.pass(time.Second)
	running := n.pushed()
	require.Equal(t, "b a", bodies(running), "at half the concurrency, and an untried message first")
	n.respond(pushThrottled, time.Minute, running[1])
	require.Equal(t, "c", bodies(n.pushed()), "a second Retry-After for the same message does not delay other messages")
}

func TestPushDeliveryStopsIfTheTargetIsGoneOrPaused(t *testing.T) {
	t.Parallel()
	n := withTarget(t, nil)
	n.send(text("a")...)
	n.respond(pushGone, 0, n.pushed()...)
	n.changeTarget(internalv1.PushChange_PUSH_CHANGE_SET)
	n.pass(time.Hour)
	require.Empty(t, n.pushed())
	require.Empty(t, n.Timers)
	n.changeTarget(internalv1.PushChange_PUSH_CHANGE_RESUME)
	require.True(t, n.signalsPush())
	n.changeTarget(internalv1.PushChange_PUSH_CHANGE_PAUSE)
	require.Empty(t, n.pushed())
	n.changeTarget(internalv1.PushChange_PUSH_CHANGE_RESUME)
	require.EqualValues(t, 1, n.pushed()[0].GetDeliveries())
}

func TestResumingAPushTargetWithAStaleVersionIsRejected(t *testing.T) {
	t.Parallel()
	n := withTarget(t, nil)
	n.send(text("a")...)
	read := func() *internalv1.PushView {
		return do[*internalv1.PushView](n, &internalv1.ReadPushRequest{Queue: "q"})
	}
	do[*internalv1.SyncPushResponse](n, &internalv1.SyncPushRequest{Queue: "q", Location: "a copy"})
	require.Equal(t, flotillav1.PushPauseReason_PUSH_PAUSE_REASON_RESTORED, read().GetStatus().GetPaused())
	version := read().GetRecord().GetVersion()
	n.changeTarget(internalv1.PushChange_PUSH_CHANGE_PAUSE)
	_, err := n.Do(n.t, &internalv1.ChangePushRequest{Queue: "q", Change: internalv1.PushChange_PUSH_CHANGE_RESUME, IfVersion: &version})
	require.Error(t, err)
	require.Equal(t, flotillav1.PushPauseReason_PUSH_PAUSE_REASON_REQUESTED, read().GetStatus().GetPaused())
}

func TestPausingOrTestingAPushTargetWithAStaleVersionIsRejected(t *testing.T) {
	t.Parallel()
	for _, change := range []internalv1.PushChange{internalv1.PushChange_PUSH_CHANGE_PAUSE, internalv1.PushChange_PUSH_CHANGE_TEST} {
		n := withTarget(t, nil)
		read := func() *internalv1.PushView {
			return do[*internalv1.PushView](n, &internalv1.ReadPushRequest{Queue: "q"})
		}
		stale := read().GetRecord().GetVersion()
		n.changeTarget(internalv1.PushChange_PUSH_CHANGE_RESUME)
		request := &internalv1.ChangePushRequest{Queue: "q", Change: change, IfVersion: &stale, Record: read().GetRecord()}
		_, err := n.Do(n.t, request)
		require.Error(t, err, change)
		require.Zero(t, read().GetStatus().GetPaused(), change)
		request.IfVersion = new(read().GetRecord().GetVersion())
		do[*internalv1.ChangePushResponse](n, request)
	}
}

func TestReencryptingAPushTargetChangesOnlyItsSecrets(t *testing.T) {
	t.Parallel()
	n := withTarget(t, nil)
	want := proto.CloneOf(do[*internalv1.PushView](n, &internalv1.ReadPushRequest{Queue: "q"}))
	want.Record.Secret = []byte("new")
	req := &internalv1.ChangePushRequest{
		Queue: "q", Change: internalv1.PushChange_PUSH_CHANGE_REENCRYPT, Record: &internalv1.PushTargetRecord{Secret: []byte("new")},
		IfVersion: new(want.GetRecord().GetVersion()),
	}
	do[*internalv1.ChangePushResponse](n, req)
	require.True(t, proto.Equal(want, do[*internalv1.PushView](n, &internalv1.ReadPushRequest{Queue: "q"})))
	n.changeTarget(internalv1.PushChange_PUSH_CHANGE_ROTATE)
	_, err := n.Do(n.t, req)
	require.Error(t, err, "re-encryption must not undo a secret rotation")
}

func TestPushTargetOutageDoesNotDeadLetterAQueuesOnlyMessage(t *testing.T) {
	t.Parallel()
	for _, fifo := range []bool{false, true} {
		n := withTarget(t, &flotillav1.QueueSettings{Fifo: fifo, DeliveriesMax: 2, DeadLetterQueue: "dead"})
		n.send(of("x", "lone")...)
		for _, outcome := range append(slices.Repeat([]flotillav1.PushOutcome{pushThrottled}, 20), pushFailed, pushThrottled, pushFailed) {
			running := n.pushed()
			require.Equal(t, "lone", bodies(running))
			n.respond(outcome, 0, running...)
			n.pass(2 * time.Hour)
		}
		require.Equal(t, "lone", bodies(n.receive("dead", 1)))
	}
}

func TestThrottledPushCountsAsADeliveryAttemptIfOtherMessagesSucceed(t *testing.T) {
	t.Parallel()
	n := withTarget(t, &flotillav1.QueueSettings{DeliveriesMax: 2, DeadLetterQueue: "dead"})
	n.send(text("poison")...)
	for range 3 {
		n.send(text("good")...)
		running := n.pushed()
		require.Equal(t, "poison good", bodies(running))
		n.respond(pushThrottled, 0, running[0])
		n.respond(pushAcked, 0, running[1])
		n.pass(time.Minute)
	}
	require.Equal(t, "poison", bodies(n.receive("dead", 1)))
}
