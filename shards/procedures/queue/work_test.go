package queue_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/work"
)

func (n *namespace) receiveOnLease(limit uint32, requestID string) []*flotillav1.Message {
	req := &flotillav1.ReceiveMessagesRequest{Queue: "q", Limit: limit, Lease: 1, Runs: true, RequestId: requestID}
	return do[*flotillav1.ReceiveMessagesResponse](n, req).GetMessages()
}

// finish fires the due timers. It then removes the artificial cost that the test added to force the queue to work in small steps.
func (n *namespace) finish() {
	n.pass(0)
	n.Overhead = 0
}

func TestEndingALeaseInvalidatesReceiptsBeforeItsMessagesAreRequeued(t *testing.T) {
	t.Parallel()
	for _, level := range []uint32{work.Level, work.Level - 1} {
		n := newNamespace(t, nil)
		n.send(text("a", "b", "c", "d")...)
		held := append(n.receiveOnLease(2, "first"), n.receiveOnLease(2, "")...)
		left := n.send(&flotillav1.NewMessage{Body: []byte("e"), AfterLease: 1})[0]
		n.Overhead = work.EntryUnits
		n.EndLease(t, 1)

		n.OldLevel = level // the namespace may move to a shard whose level has not been raised yet
		require.Equal(t, 5, n.ack(append(held, &flotillav1.Message{Receipt: left.GetReceipt()})...))
		require.Empty(t, n.receiveOnLease(2, "first"), "a retry does not get the stale receipts")
		for key := range n.Rows {
			if key != "\x01q" {
				require.Empty(t, n.Issued(t, key), "a rewind sees no valid receipts")
			}
		}
		n.pass(time.Minute) // the visibility timeouts expire too
		n.finish()
		again := n.receive("q", 10)
		require.Equal(t, "a b c d e", bodies(again))
		require.Zero(t, n.ack(again...))
		n.pass(time.Hour)
		require.Empty(t, n.Rows)
		require.Empty(t, n.Timers)
	}
}

func TestFIFOGroupIsBlockedWhileABatchIsOnlyPartlyRequeued(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true})
	n.send(text("a", "b", "c", "d", "e", "f", "g")...)
	n.receiveOnLease(6, "")
	n.Overhead = work.EntryUnits
	n.EndLease(t, 1)
	for range 3 { // each command returns two messages
		require.Empty(t, n.receive("q", 1))
		require.True(t, n.FireTimer(t))
	}
	n.finish()
	require.Equal(t, "a b c d e f g", bodies(n.receiveOnLease(10, "")))
}

func TestDeletingAQueueRemovesMessagesStillAttachedToAnEndedLease(t *testing.T) {
	t.Parallel()
	for _, purgeFirst := range []bool{false, true} {
		n := newNamespace(t, nil)
		n.send(text("a", "b")...)
		n.receiveOnLease(1, "")
		n.receiveOnLease(1, "")
		if n.Overhead = work.EntryUnits; !purgeFirst {
			n.EndLease(t, 1)
		}
		do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: "q", Remove: true})
		n.EndLease(t, 1)
		n.finish()
		require.Empty(t, n.Rows)
		require.Empty(t, n.Timers)
	}
}

func TestAcknowledgmentIsFinalEvenIfItsCleanupIsDeferred(t *testing.T) {
	t.Parallel()
	for _, ended := range []int64{1, 2} {
		n := newNamespace(t, nil)
		n.send(text("a", "b", "c")...)
		held := n.receiveOnLease(3, "id")
		n.Overhead = work.EntryUnits
		require.Zero(t, n.ack(held[:2]...))
		require.Equal(t, 2, n.ack(held[:2]...))
		require.Equal(t, "c", bodies(n.receiveOnLease(3, "id")))
		n.EndLease(t, ended)
		n.finish()
		n.pass(time.Minute)
		require.Equal(t, "c", bodies(n.receive("q", 10)))
	}
}

func TestDelayedMessagesKeepFIFOOrderWhenTheirTimerLags(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true, Delay: durationpb.New(time.Second)})
	n.OldLevel = work.Level - 1
	n.send(text("a", "b", "c", "d")...)
	n.OldLevel, n.Overhead = 0, work.SliceUnits
	for _, m := range text("e", "f", "g", "h", "i") {
		n.Clock, n.Time = n.Clock+1500, n.Time+1500
		require.True(t, n.FireTimer(t))
		n.send(m)
	}
	n.pass(time.Second)
	require.Empty(t, n.Timers)
	require.Equal(t, "a b c d e f g h i", bodies(n.receiveOnLease(10, "")))
}

func TestDelayedMessagesBecomeReadyAfterTheClockIsSetBack(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(text("a", "b", "c")...)
	n.nack(time.Minute, false, n.receive("q", 3)...)
	n.Overhead = work.SliceUnits
	n.Time += 60_000
	require.True(t, n.FireTimer(t))
	n.Time -= 60_000
	n.pass(0)
	n.nack(time.Minute, false, n.receive("q", 3)...) // "a" gets its old due time again, at a position that the timer has already passed
	n.pass(time.Minute)
	require.Equal(t, "a b c", bodies(n.receive("q", 10)))
}

func TestReusedDeduplicationIDDoesNotDelayTheCleanupOfOtherIDs(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{DedupWindow: durationpb.New(time.Second)})
	hot := &flotillav1.NewMessage{DedupId: "hot"}
	n.send(hot, &flotillav1.NewMessage{DedupId: "a"}, &flotillav1.NewMessage{DedupId: "b"})
	n.Clock += 1000
	require.False(t, n.send(hot)[0].GetDuplicate())
	n.ack(n.receive("q", 10)...)
	n.pass(0)
	require.Len(t, n.Rows, 2, "the queue and one ID remain")
	require.True(t, n.send(hot)[0].GetDuplicate())
	n.pass(time.Second)
	require.Len(t, n.Rows, 1)
}

func TestMessageBodyCountsAsRewrittenBytesOnNackButNotOnSend(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(text("body")...)
	require.Zero(t, n.Cost.RewrittenBytes)
	n.nack(0, false, n.receive("q", 1)...)
	require.Equal(t, 4, n.Cost.RewrittenBytes)
}
