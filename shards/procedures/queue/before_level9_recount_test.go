package queue_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/work"
)

// miscount reproduces a bug that exists at feature level 8: in each group, it leaves a deleted message counted as in flight.
func (n *namespace) miscount(settings *flotillav1.QueueSettings, groups ...string) {
	n.t.Helper()
	n.OldLevel = 8
	settings.Retention = durationpb.New(time.Minute)
	n.set(settings)
	for _, group := range groups {
		n.send(of(group, "lost")...)
	}
	got := do[*flotillav1.ReceiveMessagesResponse](n, &flotillav1.ReceiveMessagesRequest{Queue: "q", Limit: 100, Lease: 7, Visibility: durationpb.New(time.Hour)})
	require.Len(n.t, got.GetMessages(), len(groups))
	n.pass(2 * time.Minute)
	n.EndLease(n.t, 7)
	settings.Retention = nil
	n.set(settings)
}

func (n *namespace) inFlight() int {
	n.t.Helper()
	return int(do[*flotillav1.GetQueueResponse](n, &flotillav1.GetQueueRequest{Queue: "q"}).GetQueue().GetInFlight())
}

func TestInFlightMessagesAreRecounted(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.miscount(&flotillav1.QueueSettings{}, "", "", "a", "b")
	n.send(text("real", "waits")...)
	real := n.receive("q", 1)
	require.Equal(t, "1 ready, 5 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"), "the count includes deleted messages")
	n.OldLevel = 0
	n.set(&flotillav1.QueueSettings{InFlightMax: 2, GroupInFlightMax: 2})
	require.False(t, n.awaits())
	n.pass(0)
	require.Equal(t, 1, n.Woken, "a waiting receiver is signaled")
	require.Equal(t, "1 ready, 1 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
	require.Equal(t, "waits", bodies(n.receive("q", 9)))
	require.Zero(t, n.ack(real...))
	n.send(of("a", "a")...)
	require.Equal(t, "a", bodies(n.receive("q", 9)))
}

// At feature level 8, a deleted message could stay counted as in flight, which blocked its FIFO group. After an upgrade, the queue
// recounts its in-flight messages, and the group must resume.
func TestRecountingInFlightMessagesUnblocksFIFOGroups(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.miscount(&flotillav1.QueueSettings{Fifo: true}, "a")
	n.OldLevel = 0
	n.send(of("a", "next")...)
	require.Empty(t, n.receive("q", 9))
	n.pass(0)
	require.Equal(t, 1, n.Woken)
	require.Equal(t, "next", bodies(n.receive("q", 9)))
}

// After an upgrade, a receive triggers the recount of in-flight messages. A queue that is blocked by a wrong count therefore
// recovers even if nothing is sent.
func TestReceiveTriggersARecountOfInFlightMessages(t *testing.T) {
	t.Parallel()
	for name, settings := range map[string]*flotillav1.QueueSettings{"in order": {Fifo: true}, "with a limit": {InFlightMax: 1}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNamespace(t, nil)
			n.miscount(settings, "a")
			n.send(of("a", "next")...)
			n.OldLevel = 0
			require.Empty(t, n.receive("q", 9))
			n.pass(0)
			require.Equal(t, 1, n.Woken)
			require.Equal(t, "next", bodies(n.receive("q", 9)))
		})
	}
}

// Recounting the in-flight messages of many groups runs in steps, each started by a timer. The steps need pauses between them, because a
// command fires all timers that are due. Without the pauses, one command would run the whole recount.
func TestInFlightMessagesOfManyGroupsAreRecountedInSteps(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	for hundred := range 6 {
		groups := make([]string, 100)
		for i := range groups {
			groups[i] = fmt.Sprint(hundred, i)
		}
		n.miscount(&flotillav1.QueueSettings{}, groups...)
	}
	n.OldLevel = 0
	n.send(text("a")...)
	n.pass(0)
	require.Greater(t, n.inFlight(), 300)
	for range 3 {
		n.pass(time.Second)
	}
	require.Zero(t, n.inFlight())
	require.Empty(t, n.Timers)
}

// The in-flight count must end up correct even if messages are received, acknowledged and nacked between the steps of a recount.
// That includes messages that the recount has already visited, and messages that it has not reached yet.
func TestRecountingInFlightMessagesToleratesConcurrentDeliveries(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.Overhead = work.SliceUnits * 3 / 4 // the recount needs several steps
	n.miscount(&flotillav1.QueueSettings{Visibility: durationpb.New(12 * time.Hour)}, "", "", "")
	n.send(make([]*flotillav1.NewMessage, 1000)...)
	var held []*flotillav1.Message
	receive := func(hundreds int) {
		for range hundreds {
			held = append(held, n.receive("q", 100)...)
		}
	}

	some := func() (taken []*flotillav1.Message) {
		for i := len(held) - 1; i >= 0; i -= 40 {
			taken, held = append(taken, held[i]), slices.Delete(held, i, i+1)
		}
		return taken
	}

	receive(6)
	n.nack(0, true, held[300:]...)
	held = held[:300]
	receive(3)
	n.OldLevel = 0
	require.Zero(t, n.ack(some()...))
	require.Equal(t, len(held)+3, n.inFlight(), "the count includes deleted messages")

	n.pass(0)
	for range 2 {
		require.Equal(t, len(held)+3, n.inFlight(), "the recount has not finished")
		require.Zero(t, n.ack(some()...))
		n.nack(0, true, some()...)
		receive(1)
		n.pass(time.Second)
		require.LessOrEqual(t, n.Reads, 300)
	}
	require.Equal(t, len(held), n.inFlight())
	require.Zero(t, n.ack(held...))
	require.Zero(t, n.inFlight())
}

// The recount that corrects in-flight counts after an upgrade skips a queue that has no messages in flight.
func TestQueueWithNoMessagesInFlightIsNotRecounted(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.OldLevel = 8
	n.send(text("a")...)
	n.OldLevel = 12 // a later level sets a timer to index the lanes
	n.send(text("b")...)
	require.Empty(t, n.Timers)
}
