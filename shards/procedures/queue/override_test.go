package queue_test

import (
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
)

// limit replaces both overrides of a group of the queue "q".
func (n *namespace) limit(group string, inFlight uint32, perSecond float64) {
	n.t.Helper()
	do[*flotillav1.SetGroupLimitsResponse](n, &flotillav1.SetGroupLimitsRequest{Queue: "q", Group: group, InFlightMax: &inFlight, DeliveriesPerSecond: &perSecond})
}

func TestOverrideRaisesOrLowersTheConcurrencyOfOneGroup(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{GroupInFlightMax: 2})
	for _, group := range []string{"a", "b", "c"} {
		n.send(of(group, group, group, group, group)...)
	}
	n.limit("a", 1, 0)
	n.limit("b", 3, 0)
	require.Equal(t, "a b c b c b", bodies(n.receive("q", 99)))
	n.limit("a", 0, 0)
	require.Equal(t, 1, n.Woken)
	require.Equal(t, "a", bodies(n.receive("q", 99)))
}

func TestOverrideLimitsTheRateOfOneGroup(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.limit("slow", 0, 0.1)
	n.send(append(of("slow", "1", "2", "3"), text("a", "b")...)...)
	response := n.prefetch(9, 9)
	require.Equal(t, "1 a b", bodies(response.GetMessages()))
	require.False(t, response.GetMayPrefetch())
	n.ack(response.GetMessages()...)
	n.pass(9 * time.Second)
	require.False(t, n.awaits())
	n.pass(time.Second)
	require.Equal(t, 1, n.Woken)
	got := n.receive("q", 9)
	require.Equal(t, "2", bodies(got))

	n.limit("slow", 0, 0)
	require.Equal(t, 1, n.Woken)
	require.Zero(t, n.ack(append(got, n.receive("q", 9)...)...))
	require.Len(t, n.Rows, 1, "the token bucket is deleted with the override")
	n.pass(time.Hour)
	require.Empty(t, n.Rows)
	require.Empty(t, n.Timers)
}

func TestSetGroupLimitsChangesOnlyWhatItNames(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.limit("g", 3, 5)
	n.pause(new("g"))
	req := &flotillav1.SetGroupLimitsRequest{Queue: "q", Group: "g", InFlightMax: new(uint32(0)), IfLimits: &flotillav1.GroupLimits{}}
	n.requireRejected(t, req, flotillav1.Reason_REASON_VERSION_MISMATCH)
	req.IfLimits = &flotillav1.GroupLimits{InFlightMax: 3, DeliveriesPerSecond: 5}
	want := &flotillav1.GroupLimits{DeliveriesPerSecond: 5}
	require.True(t, proto.Equal(want, do[*flotillav1.SetGroupLimitsResponse](n, req).GetLimits()))
	require.True(t, n.unpause(new("g")))

	n.set(&flotillav1.QueueSettings{Fifo: true})
	do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: "q"})
	require.True(t, proto.Equal(want, n.groups(&flotillav1.ListGroupsRequest{Group: new("g")}).GetGroups()[0].GetLimits()))
	n.requireRejected(t, &flotillav1.SetGroupLimitsRequest{Queue: "q", InFlightMax: new(uint32(2))}, flotillav1.Reason_REASON_INVALID_FIELD)
}

func TestOverridesAreBoundedPerQueue(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	for i := range 10_000 {
		n.limit(fmt.Sprint(i), 1, 0)
	}
	n.pause(new("7"))
	n.pause(nil)
	n.requireRejected(t, &flotillav1.PauseQueueRequest{Queue: "q", Group: new("more")}, flotillav1.Reason_REASON_QUOTA_EXCEEDED)
	n.limit("8", 0, 0)
	n.pause(new("more"))
	n.requireNothingLeft()
}

func TestInvalidControlRequestsAreRejected(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x", 129)
	for _, req := range []proto.Message{
		&flotillav1.PauseQueueRequest{},
		&flotillav1.PauseQueueRequest{Queue: "q", Group: &long},
		&flotillav1.PauseQueueRequest{Queue: "q", Reason: strings.Repeat("x", 1025)},
		&flotillav1.UnpauseQueueRequest{Queue: "q", Group: &long},
		&flotillav1.SetGroupLimitsRequest{Queue: "q", Group: long},
		&flotillav1.SetGroupLimitsRequest{Queue: "q", InFlightMax: new(uint32(1_000_001))},
		&flotillav1.SetGroupLimitsRequest{Queue: "q", DeliveriesPerSecond: new(-1.0)},
		&flotillav1.SetGroupLimitsRequest{Queue: "q", DeliveriesPerSecond: new(math.NaN())},
		&flotillav1.ListGroupsRequest{Queue: "q", Limit: 101},
		&flotillav1.ListGroupsRequest{Queue: "q", Group: new(""), Overridden: true},
		&flotillav1.ListGroupsRequest{Queue: "q", After: new("")},
		&flotillav1.ListGroupsRequest{Queue: "q", Overridden: true, After: &long},
	} {
		require.Error(t, machine.OpOf(req).Check(req), "%v", req)
	}
}

// Without group limits, a queue with its own limit assumes that receivers were signaled for every ready message that fits in it.
func TestRemovingTheLastGroupLimitWakesReceiversOfALimitedQueue(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct{ hold, release func(*namespace) }{
		"pause":    {func(n *namespace) { n.pause(new("g")) }, func(n *namespace) { n.unpause(new("g")) }},
		"override": {func(n *namespace) { n.limit("g", 1, 0) }, func(n *namespace) { n.limit("g", 0, 0) }},
		"setting": {
			func(n *namespace) { n.set(&flotillav1.QueueSettings{InFlightMax: 10, GroupInFlightMax: 1}) },
			func(n *namespace) {
				n.set(&flotillav1.QueueSettings{InFlightMax: 10})
				n.pass(0)
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			n := newNamespace(t, &flotillav1.QueueSettings{InFlightMax: 10})
			n.send(of("g", "running", "a", "b")...)
			n.receive("q", 1)
			test.hold(n)
			n.pass(0)
			require.False(t, n.awaits())
			test.release(n)
			require.Equal(t, 2, n.Woken)
			require.Equal(t, "a b", bodies(n.receive("q", 9)))
		})
	}
}
