package queue_test

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	"pgregory.net/rapid"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// awaits is a helper that reports whether a message can be received from queue "q".
func (n *namespace) awaits() bool {
	n.t.Helper()
	return do[*flotillav1.AwaitMessagesResponse](n, &flotillav1.AwaitMessagesRequest{Queue: "q"}).GetReady()
}

func TestQueueInFlightLimit(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{InFlightMax: 2})
	n.send(text("a", "b", "c", "d", "e")...)
	require.Equal(t, 2, n.Woken, "only as many receivers are signaled as the limit allows")
	require.True(t, n.awaits())

	got := n.receive("q", 9)
	require.Equal(t, "a b", bodies(got))
	require.False(t, n.awaits())
	require.True(t, do[*flotillav1.GetQueueResponse](n, &flotillav1.GetQueueRequest{Queue: "q"}).GetQueue().GetAtLimit())
	require.Empty(t, n.receive("q", 1))

	n.send(text("f")...)
	require.Zero(t, n.Woken)
	require.Zero(t, n.ack(got[0]))
	require.Equal(t, 1, n.Woken)
	require.True(t, n.awaits())
	require.Equal(t, "c", bodies(n.receive("q", 9)))

	n.nack(0, false, got[1])
	require.Equal(t, 1, n.Woken)
	require.Equal(t, "b", bodies(n.receive("q", 9)))
	n.pass(30 * time.Second)
	require.Equal(t, 2, n.Woken, "both visibility timeouts have expired")

	n.receive("q", 9)
	n.set(&flotillav1.QueueSettings{InFlightMax: 1})
	require.Equal(t, "3 ready, 2 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"), "lowering the limit cancels no delivery")
	require.False(t, n.awaits())
	n.set(&flotillav1.QueueSettings{InFlightMax: 5})
	require.Equal(t, 3, n.Woken)

	n.set(&flotillav1.QueueSettings{InFlightMax: 2})
	n.set(nil)
	require.Equal(t, 3, n.Woken, "there is no limit any more")
	require.Len(t, n.receive("q", 9), 3)
}

func TestQueueRateLimit(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{DeliveriesPerSecond: 3})
	n.send(text("a", "b", "c", "d", "e", "f", "g", "h", "i")...)
	require.Equal(t, 3, n.Woken)
	n.ack(n.receive("q", 9)...)
	require.False(t, n.awaits())

	n.pass(333 * time.Millisecond)
	require.Empty(t, n.receive("q", 9))
	require.False(t, n.awaits())
	n.pass(time.Millisecond)
	require.Equal(t, 1, n.Woken)
	require.True(t, n.awaits())

	n.ack(n.receive("q", 9)...)
	n.pass(10 * time.Second)
	require.Equal(t, 3, n.Woken, "the burst is one second of deliveries")
	got := n.receive("q", 9)
	require.Len(t, got, 3)
	require.Zero(t, n.ack(got...))

	n.set(&flotillav1.QueueSettings{DeliveriesPerSecond: 1. / 60})
	require.Empty(t, n.receive("q", 9), "changing the rate does not refill the bucket")
	n.pass(time.Minute)
	require.Len(t, n.receive("q", 9), 1)
	n.set(&flotillav1.QueueSettings{DeliveriesPerSecond: 1000})
	n.pass(time.Second)
	n.ack(n.receive("q", 9)...)
	n.pass(time.Minute)
	n.ack(n.receive("q", 9)...)
	n.pass(time.Hour)
	require.Empty(t, n.Timers, "an idle queue has no timers")
}

// While one group is at its limit, other groups are served. A group's limit covers all of its priorities.
func TestEachMessageGroupHasItsOwnLimit(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{GroupInFlightMax: 2})
	urgent := of("a", "urgent")
	urgent[0].Priority = 5
	n.send(of("a", "a1", "a2", "a3")...)
	n.send(urgent...)
	n.send(of("b", "b1")...)
	got := n.receive("q", 9)
	require.Equal(t, "urgent a1 b1", bodies(got))
	require.False(t, n.awaits(), "only messages of group a remain")

	n.send(of("a", "a4")...)
	require.False(t, n.awaits())
	require.Zero(t, n.ack(got[2]))
	require.Zero(t, n.Woken)
	require.Zero(t, n.ack(got[0]))
	require.Equal(t, 1, n.Woken)
	require.Equal(t, "a2", bodies(n.receive("q", 9)))

	n.set(&flotillav1.QueueSettings{GroupInFlightMax: 3})
	n.pass(0)
	require.Equal(t, 1, n.Woken)
	require.Equal(t, "a3", bodies(n.receive("q", 9)))
	n.set(&flotillav1.QueueSettings{GroupInFlightMax: 1})
	n.pass(0)
	require.False(t, n.awaits())

	n.set(&flotillav1.QueueSettings{})
	n.pass(0)
	require.Equal(t, 1, n.Woken)
	require.Equal(t, "a4", bodies(n.receive("q", 9)))
}

func TestGroupRateLimit(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{GroupDeliveriesPerSecond: 2, Fifo: true})
	n.send(of("a", "a1", "a2", "a3")...)
	n.send(of("b", "b1")...)
	for _, want := range []string{"a1 b1", "a2", ""} {
		got := n.receive("q", 9)
		require.Equal(t, want, bodies(got))
		require.Zero(t, n.ack(got...))
	}
	require.False(t, n.awaits())
	n.pass(499 * time.Millisecond)
	require.False(t, n.awaits())
	n.pass(time.Millisecond)
	require.Equal(t, 1, n.Woken)
	require.Zero(t, n.ack(n.receive("q", 9)...))
	n.pass(time.Minute)
	require.Len(t, n.Rows, 1, "an idle group has no row")
	require.Empty(t, n.Timers)
}

// A receive must not read the rows of groups that are at their in-flight limit, so its cost is the same with 1 and 300 such groups.
func TestReceiveDoesNotReadGroupsThatAreAtTheirInFlightLimit(t *testing.T) {
	t.Parallel()
	reads := func(groups int) int {
		n := newNamespace(t, &flotillav1.QueueSettings{GroupInFlightMax: 1})
		for i := range groups {
			n.send(of(fmt.Sprint(i), "first", "second")...)
			n.receive("q", 1)
		}
		n.send(of("last", "it")...)
		require.Equal(t, "it", bodies(n.receive("q", 1)))
		return n.Reads
	}
	require.Equal(t, reads(1), reads(300))
}

func TestPurgeDoesNotResetTheRateLimit(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{DeliveriesPerSecond: 1, GroupDeliveriesPerSecond: 1})
	n.send(text("a", "b")...)
	n.receive("q", 9)
	do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: "q"})
	n.send(text("c")...)
	require.Empty(t, n.receive("q", 9))
	n.pass(time.Second)
	require.Equal(t, 1, n.Woken)
	require.Len(t, n.receive("q", 9), 1)
}

// Queue limits are ignored until the cluster reaches the feature level that introduced them, because replicas of the previous version do
// not support them.
func TestQueueLimitsAreIgnoredAtOlderFeatureLevels(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.OldLevel = 8
	n.set(&flotillav1.QueueSettings{InFlightMax: 1, GroupInFlightMax: 1})
	n.send(text("a", "b", "c", "d")...)
	require.Len(t, n.receive("q", 2), 2)
	n.OldLevel = 0
	require.Empty(t, n.receive("q", 2))
}

func TestInvalidLimitsAreRejected(t *testing.T) {
	t.Parallel()
	for want, settings := range map[string]*flotillav1.QueueSettings{
		"in_flight_max: must be 1 to 1000000":                         {InFlightMax: math.MaxUint32},
		"deliveries_per_second: must be from 0.0000116 (one per day)": {DeliveriesPerSecond: -1},
		"group_deliveries_per_second: must be from 0.0000116":         {GroupDeliveriesPerSecond: math.NaN()},
		"to 100000, or 0 for no limit":                                {DeliveriesPerSecond: math.Inf(1)},
		"group_in_flight_max: does not apply to FIFO":                 {GroupInFlightMax: 2, Fifo: true},
		"group_in_flight_max: must not exceed":                        {GroupInFlightMax: 2, InFlightMax: 1},
		"group_deliveries_per_second: must not exceed del":            {GroupDeliveriesPerSecond: 2, DeliveriesPerSecond: 1},
	} {
		n := newNamespace(t, nil)
		_, err := n.Do(t, &flotillav1.SetQueueRequest{Queue: "q", Settings: settings})
		requireReason(t, err, flotillav1.Reason_REASON_INVALID_FIELD)
		require.ErrorContains(t, err, want)
	}
}

// For any sequence of sends, receives and pauses, deliveries never exceed what a token bucket allows, and the queue becomes ready when
// tokens are available.
func TestDeliveriesStayWithinTheRateLimit(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(r *rapid.T) {
		perSecond := rapid.SampledFrom([]float64{0.3, 1, 7, 90}).Draw(r, "rate")
		settings := &flotillav1.QueueSettings{DeliveriesPerSecond: perSecond}
		if rapid.Bool().Draw(r, "of a group") {
			settings = &flotillav1.QueueSettings{GroupDeliveriesPerSecond: perSecond}
		}
		n := newNamespace(r, settings)
		tokens, most := max(1, math.Floor(perSecond)), max(1, math.Floor(perSecond))
		waiting := 0 // the number of messages that are waiting in the queue
		r.Repeat(map[string]func(*rapid.T){
			"send": func(r *rapid.T) {
				count := rapid.IntRange(1, 100).Draw(r, "count")
				n.send(make([]*flotillav1.NewMessage, count)...)
				waiting += count
			},
			"receive": func(r *rapid.T) {
				got := n.receive("q", rapid.Uint32Range(1, 100).Draw(r, "limit"))
				n.ack(got...)
				tokens -= float64(len(got))
				waiting -= len(got)
				require.GreaterOrEqual(r, tokens, -1e-6)
			},
			"pass": func(r *rapid.T) {
				ms := rapid.Uint64Range(0, 4000).Draw(r, "ms")
				n.Pass(r, ms)
				tokens = min(most, tokens+float64(ms)*perSecond/1000)
				if waiting > 0 && tokens >= 1+most/20 {
					require.True(r, n.awaits())
				}
			},
		})
	})
}

// Queue-wide limits need no extra reads, rows or timers, because the queue's row already counts the messages in flight.
func TestQueueLimitsNeedNoExtraReads(t *testing.T) {
	t.Parallel()
	reads := func(settings *flotillav1.QueueSettings) (all []int) {
		n := newNamespace(t, settings)
		n.send(text("a", "b", "c")...)
		all = append(all, n.Reads)
		got := n.receive("q", 2)
		all = append(all, n.Reads)
		n.ack(got...)
		return append(all, n.Reads, len(n.Rows), len(n.Timers))
	}
	require.Equal(t, reads(&flotillav1.QueueSettings{}), reads(&flotillav1.QueueSettings{InFlightMax: 1000, DeliveriesPerSecond: 1000}))
}

// In this test, a message's retention period ends while the message is in flight, and then its consumer's lease ends. The message must no
// longer count toward the queue's in-flight limit.
func TestExpiredMessagesDoNotCountTowardTheInFlightLimit(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{InFlightMax: 1, Retention: durationpb.New(time.Minute)})
	n.send(text("a")...)
	got := do[*flotillav1.ReceiveMessagesResponse](n, &flotillav1.ReceiveMessagesRequest{Queue: "q", Lease: 7, Visibility: durationpb.New(time.Hour)})
	require.Len(t, got.GetMessages(), 1)
	n.pass(2 * time.Minute)
	n.EndLease(t, 7)
	require.Equal(t, "0 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
	n.send(text("b")...)
	require.Equal(t, "b", bodies(n.receive("q", 1)))
}
