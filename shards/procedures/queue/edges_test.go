package queue_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
)

func (n *namespace) set(settings *flotillav1.QueueSettings) {
	n.t.Helper()
	do[*flotillav1.SetQueueResponse](n, &flotillav1.SetQueueRequest{Queue: "q", Settings: settings})
}

// outage simulates a shard outage. The wall clock advances, but the shard's own clock, which runs only while the shard is available, does
// not.
func (n *namespace) outage(d time.Duration) {
	n.t.Helper()
	n.Time += uint64(d.Milliseconds())
	n.pass(0)
}

// Messages that became due during an outage are available right after it. The outage does not use up visibility timeouts,
// retention periods or deduplication windows.
func TestMessageDelaysUseTheWallClock(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{Retention: durationpb.New(time.Minute), DedupWindow: durationpb.New(time.Minute)})
	n.send(text("has", "failed", "kept")...)
	got := n.receive("q", 2)
	n.nack(10*time.Second, false, got[1])
	n.send(
		&flotillav1.NewMessage{Body: []byte("at"), At: timestamppb.New(time.UnixMilli(12_345 + 60_000))},
		&flotillav1.NewMessage{Body: []byte("delayed"), Delay: durationpb.New(time.Minute), DedupId: "x"},
		&flotillav1.NewMessage{Body: []byte("later"), Delay: durationpb.New(time.Hour + time.Second)},
	)
	n.outage(time.Hour)
	require.Equal(t, "4 ready, 1 in flight, 1 delayed, 0 dead, 0 stopped", n.is("q"))
	require.Equal(t, "failed kept at delayed", bodies(n.receive("q", 9)))
	require.Zero(t, n.ack(got[0]), "the visibility timeout uses the shard clock")
	require.True(t, n.send(&flotillav1.NewMessage{DedupId: "x"})[0].GetDuplicate())
	n.pass(time.Second)
	require.Equal(t, "later", bodies(n.receive("q", 9)))
}

// In a FIFO queue, two delays use the wall clock: the queue's delivery delay, and the retry delay of a group's first message.
func TestDelaysInAFIFOQueueUseTheWallClock(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true, Delay: durationpb.New(time.Minute)})
	n.send(of("a", "a1", "a2")...)
	n.outage(time.Minute)
	n.nack(10*time.Minute, false, n.receive("q", 1)...)
	n.pass(0)
	require.Empty(t, n.receive("q", 9))
	n.outage(10 * time.Minute)
	got := n.receive("q", 9)
	require.Equal(t, "a1", bodies(got))
	n.nack(time.Minute, false, got...)
	do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: "q", Remove: true})
	n.pass(0)
	require.Empty(t, n.Timers)
}

// Messages that were delayed before an upgrade keep their order. Their delays still use the shard's monotonic clock instead of the wall
// clock.
func TestMessagesDelayedBeforeAnUpgradeStillUseTheShardClock(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.OldLevel = 8
	n.send(&flotillav1.NewMessage{Body: []byte("old"), Delay: durationpb.New(time.Minute)})
	n.outage(time.Hour)
	require.Empty(t, n.receive("q", 9), "replicas of the previous version use the shard clock")
	n.OldLevel = 0
	n.send(&flotillav1.NewMessage{Body: []byte("new"), Delay: durationpb.New(time.Minute)})
	n.outage(time.Minute)
	got := n.receive("q", 9)
	require.Equal(t, "new", bodies(got))
	n.ack(got...)
	n.pass(time.Minute)
	require.Equal(t, "old", bodies(n.receive("q", 9)))

	n = newNamespace(t, &flotillav1.QueueSettings{Fifo: true, Delay: durationpb.New(time.Minute)})
	n.OldLevel = 8
	n.send(text("failed")...)
	n.pass(time.Minute)
	n.nack(time.Minute, false, n.receive("q", 1)...)
	const old = 600 // this is more messages than one timer can process
	for i := range old {
		n.send(of("a", fmt.Sprint(i))...)
	}
	n.OldLevel = 0
	n.send(of("a", fmt.Sprint(old))...)
	n.outage(time.Minute)
	for i := range old + 1 {
		got := n.receive("q", 9)
		require.Equal(t, fmt.Sprint(i), bodies(got))
		n.ack(got...)
	}
	n.pass(time.Minute)
	require.Equal(t, "failed", bodies(n.receive("q", 9)))
	n.pass(0)
	require.Len(t, n.Timers, 1, "only the visibility timer remains")
}

// Setting the wall clock back by an hour must not add an hour to existing delays. They end at most a second late, as measured by the
// monotonic shard clock, and the messages then get their full retention period.
func TestSettingTheClockBackDoesNotExtendDelays(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{Retention: durationpb.New(time.Minute)})
	n.Time += 3_600_000 // the leader's clock is an hour ahead
	n.send(&flotillav1.NewMessage{Body: []byte("a"), Delay: durationpb.New(time.Second)})
	n.send(text("failed")...)
	n.nack(time.Second, false, n.receive("q", 1)...)
	n.Time -= 3_600_000
	n.pass(time.Second)
	require.Equal(t, "0 ready, 0 in flight, 2 delayed, 0 dead, 0 stopped", n.is("q"))
	n.pass(time.Second)
	require.Equal(t, "2 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
	n.pass(58 * time.Second)
	require.Equal(t, "2 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
	n.pass(2 * time.Second)
	require.Equal(t, "0 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
}

// Setting the wall clock back does not reorder a FIFO queue.
func TestSettingTheClockBackKeepsFIFOOrder(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true, Delay: durationpb.New(time.Minute)})
	n.Time += 3_600_000
	n.send(of("a", "a1")...)
	n.Time -= 3_600_000
	n.send(of("a", "a2")...)
	n.pass(time.Minute)
	require.Empty(t, n.receive("q", 9))
	n.pass(time.Second)
	got := n.receive("q", 1)
	require.Equal(t, "a1", bodies(got))

	n.Time += 3_600_000
	n.nack(time.Second, false, got...)
	n.Time -= 3_600_000
	n.pass(time.Second)
	require.Empty(t, n.receive("q", 9), "the whole group waits for the retry")
	n.pass(time.Second)
	got = n.receive("q", 1)
	require.Equal(t, "a1", bodies(got))
	n.ack(got...)
	require.Equal(t, "a2", bodies(n.receive("q", 1)))
	do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: "q", Remove: true})
	n.pass(0)
	require.Empty(t, n.Timers)
}

// The retention period starts when a message is due, not when it was sent.
func TestRetentionCountsFromWhenAMessageIsDue(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		settings *flotillav1.QueueSettings
		message  *flotillav1.NewMessage
	}{
		{&flotillav1.QueueSettings{Retention: durationpb.New(time.Minute)}, &flotillav1.NewMessage{Delay: durationpb.New(2 * time.Minute)}},
		{&flotillav1.QueueSettings{Retention: durationpb.New(time.Minute)}, &flotillav1.NewMessage{At: timestamppb.New(time.UnixMilli(12_345 + 120_000))}},
		{&flotillav1.QueueSettings{Retention: durationpb.New(time.Minute), Delay: durationpb.New(2 * time.Minute)}, &flotillav1.NewMessage{}},
	} {
		n := newNamespace(t, test.settings)
		n.send(test.message)
		n.pass(2*time.Minute + 59*time.Second)
		require.Equal(t, "1 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
		n.pass(time.Second)
		require.Equal(t, "0 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
		require.Empty(t, n.Timers)
	}
}

// In this test, the retention period of some messages ends while they are queued behind a message that never expires. The expired
// messages must be removed as soon as the message ahead of them has been consumed.
func TestExpiredMessagesAreRemovedOnceTheMessageAheadIsConsumed(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(text("for good")...)
	n.set(&flotillav1.QueueSettings{Retention: durationpb.New(time.Minute)})
	n.send(text("a", "b")...)
	n.pass(2 * time.Minute)
	n.ack(n.receive("q", 1)...)
	n.pass(0)
	require.Equal(t, "0 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
}

// A message group waits for a retry delay after one of its messages fails. That delay ends early if the failed message expires.
func TestRetryDelayEndsWhenItsMessageExpires(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true, Retention: durationpb.New(time.Minute)})
	n.send(of("g", "a")...)
	n.nack(2*time.Minute, false, n.receive("q", 1)...)
	n.pass(50 * time.Second)
	n.send(of("g", "b")...)
	n.pass(11 * time.Second)
	require.Equal(t, "b", bodies(n.receive("q", 1)), "message a has expired")
	n.pass(time.Hour)
	n.set(&flotillav1.QueueSettings{Fifo: true})
	n.send(of("g", "c")...)
	n.nack(10*time.Minute, false, n.receive("q", 1)...)
	n.pass(9 * time.Minute)
	require.Empty(t, n.receive("q", 1))
	n.pass(time.Minute)
	require.Equal(t, "c", bodies(n.receive("q", 1)))
}

// A FIFO queue with a delay keeps its order when the delay is changed, and when a message is sent with after_lease.
func TestDelayedFIFOQueueKeepsOrder(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true, Delay: durationpb.New(time.Minute)})
	n.send(of("g", "first")...)
	_, err := n.Do(t, &flotillav1.SetQueueRequest{Queue: "q", Settings: &flotillav1.QueueSettings{Fifo: true}})
	require.ErrorIs(t, err, queue.ErrNotEmpty)
	left := of("g", "second")
	left[0].AfterLease = 1
	n.send(left...)
	n.EndLease(t, 1)
	require.Empty(t, n.receive("q", 9))
	n.pass(time.Minute)
	got := n.receive("q", 9)
	require.Equal(t, "first", bodies(got))
	n.ack(got...)
	require.Equal(t, "second", bodies(n.receive("q", 9)))
}

// A message sent with after_lease stays invisible while its lease exists, even after a request to extend its visibility timeout. Deleting
// the queue removes the message and detaches it from the lease.
func TestMessageWaitingForALeaseToEndStaysInvisible(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	left := n.send(&flotillav1.NewMessage{Body: []byte("a"), AfterLease: 1})[0].GetReceipt()
	do[*flotillav1.ExtendMessagesResponse](n, &flotillav1.ExtendMessagesRequest{Queue: "q", Receipts: []string{left}})
	n.pass(time.Hour)
	require.Empty(t, n.receive("q", 1))
	do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: "q", Remove: true})
	n.pass(0)
	require.Empty(t, n.Timers)
	require.Empty(t, n.Attached)
	require.Empty(t, n.Rows)
}

func TestRedriveRespectsLimits(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{DeliveriesMax: 1, DeadLetterQueue: "dead", MessagesMax: 2})
	for range 3 {
		n.send(text("a")...)
		n.nack(0, false, n.receive("q", 1)...)
	}
	do[*flotillav1.SendMessagesResponse](n, &flotillav1.SendMessagesRequest{Queue: "dead", Messages: text("plain")})
	moved := do[*flotillav1.RedriveMessagesResponse](n, &flotillav1.RedriveMessagesRequest{Queue: "dead"})
	require.EqualValues(t, 2, moved.GetMoved())
	require.True(t, moved.GetMore())
	_, err := n.Do(t, &flotillav1.RedriveMessagesRequest{Queue: "dead"})
	requireReason(t, err, flotillav1.Reason_REASON_QUOTA_EXCEEDED)
	require.ErrorContains(t, err, "messages_max")
	n.ack(n.receive("q", 9)...)
	require.EqualValues(t, 1, do[*flotillav1.RedriveMessagesResponse](n, &flotillav1.RedriveMessagesRequest{Queue: "dead"}).GetMoved(), "the message that was sent directly is skipped")
	_, err = n.Do(t, &flotillav1.RedriveMessagesRequest{Queue: "dead"})
	require.Equal(t, "to", requireReason(t, err, flotillav1.Reason_REASON_INVALID_FIELD)["field"])
	require.Equal(t, "plain", bodies(n.receive("dead", 9)))
}

func TestSkippingAFailedMessageRequiresADeadLetterQueue(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true, Stops: true, DeliveriesMax: 1, DeadLetterQueue: "dead"})
	n.send(of("g", "a", "b")...)
	n.nack(0, false, n.receive("q", 1)...)
	n.set(&flotillav1.QueueSettings{Fifo: true})
	_, err := n.Do(t, &flotillav1.ResumeGroupRequest{Queue: "q", Group: "g", Skip: true})
	require.True(t, mvcc.IsRefusal(err))
	require.Equal(t, "2 ready, 0 in flight, 0 delayed, 0 dead, 1 stopped", n.is("q"))
	do[*flotillav1.ResumeGroupResponse](n, &flotillav1.ResumeGroupRequest{Queue: "q", Group: "g"})
	require.Equal(t, "a", bodies(n.receive("q", 1)))
}

// A receipt from another namespace is rejected, although the messages in both namespaces have the same IDs.
func TestReceiptsFromAnotherNamespaceAreRejected(t *testing.T) {
	t.Parallel()
	one, other := newNamespace(t, nil), newNamespace(t, nil)
	one.send(text("a")...)
	other.send(text("b")...)
	mine := one.receive("q", 1)
	other.receive("q", 1)
	require.Equal(t, 1, other.ack(mine...))
	require.Zero(t, one.ack(mine...))
}

// If a receive call is retried after its messages were acknowledged, the response has the field named Over set. That field tells the
// caller not to wait for new messages.
func TestRetriedReceiveReportsThatItsMessagesWereAcknowledged(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(text("a", "b")...)
	req := &flotillav1.ReceiveMessagesRequest{Queue: "q", RequestId: "r"}
	require.Zero(t, n.ack(do[*flotillav1.ReceiveMessagesResponse](n, req).GetMessages()...))
	again := do[*flotillav1.ReceiveMessagesResponse](n, req)
	require.Empty(t, again.GetMessages())
	require.True(t, again.GetOver())
}
