package queue_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

const outOfTime = "the attempt exceeded its time limit"

func limited(limit time.Duration) *flotillav1.QueueSettings {
	return &flotillav1.QueueSettings{AttemptTimeout: durationpb.New(limit), DeliveriesMax: 2, DeadLetterQueue: "dead"}
}

// heartbeat extends a message, and reports whether its receipt is still valid.
func (n *namespace) heartbeat(m *flotillav1.Message) bool {
	return do[*flotillav1.ExtendMessagesResponse](n, &flotillav1.ExtendMessagesRequest{Queue: "q", Receipts: receipts(m)}).GetResults()[0].GetError() == nil
}

func TestHeartbeatsDoNotExtendTheTimeLimit(t *testing.T) {
	t.Parallel()
	n := newTracked(t, limited(100*time.Second))
	id := n.send(text("hangs")...)[0].GetId()
	for range 2 {
		m := n.receive("q", 1)[0]
		require.Equal(t, 100*time.Second, m.GetAttemptTimeout().AsDuration())
		for range 9 {
			n.pass(11 * time.Second)
			require.True(t, n.heartbeat(m))
		}
		n.pass(time.Second)
		require.False(t, n.heartbeat(m))
		require.Equal(t, 1, n.ack(m))
	}
	dead := n.peek("dead")[0]
	require.Equal(t, outOfTime, dead.GetReason())
	require.Nil(t, dead.GetAttemptTimeout())
	failures := n.job(id).GetFailures()
	require.Equal(t, []string{outOfTime, outOfTime}, []string{failures[0].GetError(), failures[1].GetError()})
	n.requireNothingLeft()
}

func TestTheEarlierDeadlineEndsAnAttempt(t *testing.T) {
	t.Parallel()
	for limit, want := range map[time.Duration]string{5 * time.Second: outOfTime, time.Minute: "the visibility timeout expired"} {
		n := newNamespace(t, limited(limit))
		n.send(text("a", "b")...)
		n.ack(n.receive("q", 2)[1])
		n.pass(min(limit, 30*time.Second) - time.Millisecond)
		require.Empty(t, n.peek("q"))
		n.pass(time.Millisecond)
		require.Equal(t, want, n.peek("q")[0].GetReason())
		require.Zero(t, n.ack(n.receive("q", 1)...))
		n.requireNothingLeft()
	}
}

func TestTimeLimitAppliesOnlyToLaterDeliveries(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(text("before", "after")...)
	require.Nil(t, n.receive("q", 1)[0].GetAttemptTimeout())
	n.set(limited(time.Second))
	n.receive("q", 1)
	n.pass(time.Second)
	require.Equal(t, "after", bodies(n.peek("q")))
}

func TestTimeLimitIsClearedOnlyByName(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, limited(time.Minute))
	n.set(&flotillav1.QueueSettings{})
	require.NotNil(t, n.described().GetQueue().GetSettings().GetAttemptTimeout())
	do[*flotillav1.SetQueueResponse](n, &flotillav1.SetQueueRequest{Queue: "q", Settings: &flotillav1.QueueSettings{}, UpdateFields: []string{"attempt_timeout"}})
	require.Nil(t, n.described().GetQueue().GetSettings().GetAttemptTimeout())
	for _, wrong := range []time.Duration{-time.Second, time.Millisecond, 8 * 24 * time.Hour} {
		_, err := n.Do(t, &flotillav1.SetQueueRequest{Queue: "q", Settings: limited(wrong)})
		require.ErrorContains(t, err, "settings.attempt_timeout")
	}
}

func TestNoMessageWaitsAtItsConsumerUnderATimeLimit(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, limited(time.Minute))
	n.send(text("a", "b")...)
	response := n.prefetch(1, 1)
	require.Equal(t, "a", bodies(response.GetMessages()))
	require.False(t, response.GetMayPrefetch())

	n = newNamespace(t, &flotillav1.QueueSettings{Fifo: true, AttemptTimeout: durationpb.New(time.Minute)})
	n.send(append(of("x", "a", "b"), of("y", "c")...)...)
	response = do[*flotillav1.ReceiveMessagesResponse](n, &flotillav1.ReceiveMessagesRequest{Queue: "q", Limit: 10, Runs: true})
	require.Equal(t, "a c", bodies(response.GetMessages()))
}

func TestRetriedReceiveReportsTheTimeLeft(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, limited(20*time.Second))
	n.send(text("a")...)
	req := &flotillav1.ReceiveMessagesRequest{Queue: "q", RequestId: "once"}
	do[*flotillav1.ReceiveMessagesResponse](n, req)
	n.pass(5 * time.Second)
	require.Equal(t, 15*time.Second, do[*flotillav1.ReceiveMessagesResponse](n, req).GetMessages()[0].GetAttemptTimeout().AsDuration())
}

// The sender cancels a request at the time limit, and its report can arrive before the timer has fired.
func TestTimeLimitFailsPushRequests(t *testing.T) {
	t.Parallel()
	for name, report := range map[string]func(*namespace, *flotillav1.Message){
		"running": func(*namespace, *flotillav1.Message) {},
		"deferred": func(n *namespace, m *flotillav1.Message) {
			n.respond(flotillav1.PushOutcome_PUSH_OUTCOME_DEFERRED, time.Hour, m)
		},
		"canceled": func(n *namespace, m *flotillav1.Message) {
			do[*internalv1.SyncPushResponse](n, &internalv1.SyncPushRequest{Queue: "q", Results: []*internalv1.PushResult{{Receipt: m.GetReceipt(), DelayMs: 20_000}}})
		},
	} {
		n := withTarget(t, limited(2*time.Second))
		n.send(text("a")...)
		report(n, n.pushed()[0])
		n.pass(2 * time.Second)
		again := n.peek("q")[0]
		require.Equal(t, []any{outOfTime, uint32(2)}, []any{again.GetReason(), again.GetDeliveries()}, name)
	}
}
