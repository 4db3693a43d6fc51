package queue_test

import (
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// pause pauses a group of the queue "q", or the whole queue if group is nil.
func (n *namespace) pause(group *string) *flotillav1.PauseQueueResponse {
	n.t.Helper()
	return do[*flotillav1.PauseQueueResponse](n, &flotillav1.PauseQueueRequest{Queue: "q", Group: group, By: "ann", Reason: "incident"})
}

func (n *namespace) unpause(group *string) (wasPaused bool) {
	n.t.Helper()
	return do[*flotillav1.UnpauseQueueResponse](n, &flotillav1.UnpauseQueueRequest{Queue: "q", Group: group}).GetWasPaused()
}

// bothPauses returns the arguments of namespace.pause for the queue, and for the group "g".
func bothPauses() map[string]*string { return map[string]*string{"queue": nil, "group": new("g")} }

// requireRejected requires that a request fails with the given reason, and changes nothing.
func (n *namespace) requireRejected(t *testing.T, req proto.Message, reason flotillav1.Reason) {
	t.Helper()
	before := maps.Clone(n.Rows)
	_, err := n.Do(t, req)
	requireReason(t, err, reason)
	require.Equal(t, before, n.Rows)
}

func TestPauseStopsDeliveriesButNotSendsOrAcknowledgments(t *testing.T) {
	t.Parallel()
	for kind, group := range bothPauses() {
		t.Run(kind, func(t *testing.T) {
			n := newNamespace(t, nil)
			n.send(of("g", "acked", "nacked", "waits")...)
			running := n.receive("q", 2)
			first := n.pause(group)
			require.False(t, first.GetAlreadyPaused())
			require.Equal(t, "ann", first.GetPause().GetBy())
			require.Equal(t, "incident", first.GetPause().GetReason())
			require.EqualValues(t, n.Time, first.GetPause().GetAt().AsTime().UnixMilli())
			again := n.pause(group)
			require.True(t, again.GetAlreadyPaused())
			require.True(t, proto.Equal(first.GetPause(), again.GetPause()))

			require.Zero(t, n.ack(running[0]))
			n.nack(0, false, running[1])
			n.send(of("g", "new")...)
			require.Zero(t, n.Woken)
			require.False(t, n.awaits())
			response := n.prefetch(1, 5)
			require.Empty(t, response.GetMessages())
			require.False(t, response.GetMayPrefetch())
			require.False(t, n.described().GetQueue().GetAtLimit())
			require.Equal(t, "nacked waits new", bodies(n.peek("q")))
			require.NotNil(t, n.described().GetQueue().GetOldestAt())

			require.True(t, n.unpause(group))
			require.Equal(t, 3, n.Woken)
			require.False(t, n.unpause(group))
			response = n.prefetch(5, 0)
			require.Equal(t, "nacked waits new", bodies(response.GetMessages()))
			require.True(t, response.GetMayPrefetch())
			n.ack(response.GetMessages()...)
			n.pass(time.Hour)
			require.Empty(t, n.Rows)
			require.Empty(t, n.Timers)
		})
	}
}

func TestPausesOfTheQueueAndOfItsGroupsAreIndependent(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(append(text("ungrouped"), of("g", "grouped")...)...)
	n.pause(new(""))
	pause := n.pause(nil).GetPause()
	require.True(t, proto.Equal(pause, n.described().GetQueue().GetPause()))
	require.EqualValues(t, 1, n.described().GetQueue().GetPausedGroups())
	n.unpause(nil)
	require.Nil(t, n.described().GetQueue().GetPause())
	require.Equal(t, "grouped", bodies(n.receive("q", 9)))
	n.pause(nil)
	n.unpause(new(""))
	require.Zero(t, n.described().GetQueue().GetPausedGroups())
	require.Empty(t, n.receive("q", 9))
}

func TestUnpauseCanRequireThePauseThatTheCallerSaw(t *testing.T) {
	t.Parallel()
	for kind, group := range bothPauses() {
		t.Run(kind, func(t *testing.T) {
			n := newNamespace(t, nil)
			stale := &flotillav1.UnpauseQueueRequest{Queue: "q", Group: group, IfPause: n.pause(group).GetPause().GetId()}
			do[*flotillav1.UnpauseQueueResponse](n, stale)
			n.requireRejected(t, stale, flotillav1.Reason_REASON_VERSION_MISMATCH)
			n.pause(group)
			n.requireRejected(t, stale, flotillav1.Reason_REASON_VERSION_MISMATCH)
		})
	}
}

func TestPausesAndStoppedGroupsDoNotEndEachOther(t *testing.T) {
	t.Parallel()
	for kind, group := range bothPauses() {
		t.Run(kind, func(t *testing.T) {
			n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true, Stops: true, DeliveriesMax: 1, DeadLetterQueue: "dead"})
			n.send(of("g", "a", "b")...)
			n.nack(0, false, n.receive("q", 1)...)
			n.pause(group)
			n.unpause(group)
			require.Empty(t, n.receive("q", 1))
			require.Equal(t, "2 ready, 0 in flight, 0 delayed, 0 dead, 1 stopped", n.is("q"))

			n.pause(group)
			require.True(t, do[*flotillav1.ResumeGroupResponse](n, &flotillav1.ResumeGroupRequest{Queue: "q", Group: "g"}).GetResumed())
			require.Empty(t, n.receiveOnLease(10, ""))
			n.unpause(group)
			require.Positive(t, n.Woken)
			require.Equal(t, "a", bodies(n.receive("q", 9)))
		})
	}
}

func TestRetriedReceiveReturnsNoPausedMessage(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*namespace){
		"timeout":        func(n *namespace) { n.pass(time.Minute) },
		"end of a lease": func(n *namespace) { n.EndLease(n.t, 1) },
	} {
		for kind, group := range bothPauses() {
			t.Run(name+"/"+kind, func(t *testing.T) {
				n := newNamespace(t, &flotillav1.QueueSettings{DeliveriesMax: 1, DeadLetterQueue: "dead"})
				n.send(append(of("g", "a"), of("other", "b")...)...)
				require.Len(t, n.receiveOnLease(2, "lost"), 2)
				n.pause(group)
				retried, want := n.receiveOnLease(2, "lost"), "a b"
				if group != nil {
					require.Equal(t, "b", bodies(retried))
					n.ack(retried...)
					retried, want = n.receiveOnLease(2, "lost"), "a"
				}
				require.Empty(t, retried)
				end(n)
				n.unpause(group)
				require.Equal(t, want, bodies(n.receive("q", 9)), "the only attempt was not used up")
			})
		}
	}
}

func TestPauseHoldsForPushTargets(t *testing.T) {
	t.Parallel()
	for kind, group := range bothPauses() {
		t.Run(kind, func(t *testing.T) {
			n := withTarget(t, nil)
			n.send(of("g", "probe")...)
			n.respond(pushUnreachable, 0, n.pushed()...)
			n.pause(group)
			n.pass(time.Hour)
			require.False(t, n.signalsPush())
			require.Empty(t, n.pushed())
			require.Empty(t, n.Timers)
			n.unpause(group)
			n.pass(time.Minute)
			require.True(t, n.signalsPush())

			sync := &internalv1.SyncPushRequest{Queue: "q", Limit: 1, WeightMax: 100, RequestId: "lost"}
			require.Equal(t, "probe", bodies(do[*internalv1.SyncPushResponse](n, sync).GetMessages()))
			n.pause(group)
			require.Empty(t, do[*internalv1.SyncPushResponse](n, sync).GetMessages())
		})
	}
}

func TestPauseLastsUntilTheQueueIsRemoved(t *testing.T) {
	t.Parallel()
	for kind, group := range bothPauses() {
		t.Run(kind, func(t *testing.T) {
			n := newNamespace(t, nil)
			n.pause(group)
			n.pass(24 * time.Hour)
			n.set(&flotillav1.QueueSettings{InFlightMax: 5})
			n.set(nil)
			n.send(of("g", "purged")...)
			do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: "q"})
			n.pass(24 * time.Hour)
			n.send(of("g", "a")...)
			require.Empty(t, n.receive("q", 1))
			require.True(t, n.pause(group).GetAlreadyPaused())

			do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: "q", Remove: true})
			n.send(of("g", "b")...)
			require.Equal(t, "b", bodies(n.receive("q", 1)))
			n.requireNothingLeft()
		})
	}
}

func TestPausedAndLimitedDeadLettersCanBeInspectedAndRedriven(t *testing.T) {
	t.Parallel()
	for name, hold := range map[string]proto.Message{
		"paused queue":  &flotillav1.PauseQueueRequest{Queue: "dead"},
		"paused group":  &flotillav1.PauseQueueRequest{Queue: "dead", Group: new("g")},
		"limited group": &flotillav1.SetGroupLimitsRequest{Queue: "dead", Group: "g", InFlightMax: new(uint32(1))},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNamespace(t, nil)
			n.deadLetter("q", of("g", "held", "a", "b", "c")...)
			n.receive("dead", 1)
			do[proto.Message](n, hold)
			require.Empty(t, n.receive("dead", 1))
			letters := n.peek("dead")
			require.Equal(t, "a b c", bodies(letters))
			require.Equal(t, flotillav1.MessageState_MESSAGE_STATE_READY, n.look("dead", letters[0].GetId()).GetState())
			require.True(t, do[*flotillav1.RedriveMessagesResponse](n, &flotillav1.RedriveMessagesRequest{Queue: "dead", Limit: 1}).GetMore())
			do[*flotillav1.RedriveMessagesResponse](n, &flotillav1.RedriveMessagesRequest{Queue: "dead", Limit: 1, Source: "q"})
			require.False(t, do[*flotillav1.RedriveMessagesResponse](n, &flotillav1.RedriveMessagesRequest{Queue: "dead"}).GetMore())
			require.Equal(t, "a b c", bodies(n.receive("q", 9)))
			n.requireNothingLeft()
		})
	}
}

func TestFullNamespaceCanPauseWhatItHas(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(of("g", "a")...)
	n.KeysMax = 1
	n.pause(nil)
	n.pause(new("g"))
	n.limit("g", 1, 0)
	n.requireRejected(t, &flotillav1.PauseQueueRequest{Queue: "other"}, flotillav1.Reason_REASON_QUOTA_EXCEEDED)
	n.requireRejected(t, &flotillav1.PauseQueueRequest{Queue: "q", Group: new("other")}, flotillav1.Reason_REASON_QUOTA_EXCEEDED)
	n.requireRejected(t, &flotillav1.SetGroupLimitsRequest{Queue: "q", InFlightMax: new(uint32(1))}, flotillav1.Reason_REASON_QUOTA_EXCEEDED)
	require.True(t, n.unpause(nil))
	require.True(t, n.unpause(new("g")))
}

func TestGatewayNamesWhoPauses(t *testing.T) {
	t.Parallel()
	by := func(keyName string) string {
		req := &flotillav1.PauseQueueRequest{Queue: "q", By: "forged"}
		require.NoError(t, machine.OpOf(req).Fill(req, procedure.Filling{Caller: func() string { return "key:acme/k1" }, KeyName: keyName}))
		return req.GetBy()
	}
	require.Equal(t, "key:acme/k1", by(""))
	require.Equal(t, "key:acme/k1 (deploy)", by("deploy"))
	require.Equal(t, "key:acme/k1 ("+strings.Repeat("é", 249), by(strings.Repeat("é", 1000)))
}
