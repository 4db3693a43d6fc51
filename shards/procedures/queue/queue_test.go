package queue_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/shards/proceduretest"
)

// namespace is an in-memory namespace that supports only queues. Helpers that take no queue name use the queue "q".
type namespace struct {
	*proceduretest.Namespace
	t proceduretest.T
}

func newNamespace(t proceduretest.T, settings *flotillav1.QueueSettings) *namespace {
	t.Helper()
	n := &namespace{proceduretest.New(queue.ID), t}
	n.Clock = 1000
	if settings != nil {
		do[*flotillav1.SetQueueResponse](n, &flotillav1.SetQueueRequest{Queue: "q", Settings: settings})
	}
	return n
}

// do is a helper that runs a request and requires it to succeed.
func do[A proto.Message](n *namespace, req proto.Message) A {
	n.t.Helper()
	return proceduretest.Must[A](n.t, n.Namespace, req)
}

func (n *namespace) send(messages ...*flotillav1.NewMessage) []*flotillav1.SendResult {
	n.t.Helper()
	return do[*flotillav1.SendMessagesResponse](n, &flotillav1.SendMessagesRequest{Queue: "q", Messages: messages}).GetResults()
}

func text(bodies ...string) (messages []*flotillav1.NewMessage) {
	for _, body := range bodies {
		messages = append(messages, &flotillav1.NewMessage{Body: []byte(body)})
	}
	return messages
}

// of is a helper that returns messages with the given group and bodies.
func of(group string, bodies ...string) []*flotillav1.NewMessage {
	messages := text(bodies...)
	for _, m := range messages {
		m.Group = group
	}
	return messages
}

func (n *namespace) receive(from string, limit uint32) []*flotillav1.Message {
	n.t.Helper()
	return do[*flotillav1.ReceiveMessagesResponse](n, &flotillav1.ReceiveMessagesRequest{Queue: from, Limit: limit}).GetMessages()
}

func bodies(messages []*flotillav1.Message) string {
	var all []string
	for _, m := range messages {
		all = append(all, string(m.GetBody()))
	}
	return strings.Join(all, " ")
}

func receipts(messages ...*flotillav1.Message) (all []string) {
	for _, m := range messages {
		all = append(all, m.GetReceipt())
	}
	return all
}

// ack acknowledges messages, and returns the number of stale receipts.
func (n *namespace) ack(messages ...*flotillav1.Message) (refused int) {
	n.t.Helper()
	if len(messages) == 0 {
		return 0
	}
	for _, r := range do[*flotillav1.AckMessagesResponse](n, &flotillav1.AckMessagesRequest{Queue: "q", Receipts: receipts(messages...)}).GetResults() {
		if r.GetError() != nil {
			require.Equal(n.t, flotillav1.Reason_REASON_RECEIPT_STALE, r.GetError().GetInfo().GetReason())
			refused++
		}
	}
	return refused
}

func (n *namespace) nack(delay time.Duration, untried bool, messages ...*flotillav1.Message) {
	n.t.Helper()
	req := &flotillav1.NackMessagesRequest{Queue: "q", Receipts: receipts(messages...), Untried: untried}
	if delay > 0 {
		req.Delay = durationpb.New(delay)
	}
	for _, r := range do[*flotillav1.NackMessagesResponse](n, req).GetResults() {
		require.Nil(n.t, r.GetError())
	}
}

func (n *namespace) pass(d time.Duration) { n.Pass(n.t, uint64(d.Milliseconds())) }

// is (a method) returns the message counts of a queue as text, such as "1 ready, 0 in flight, ...".
func (n *namespace) is(name string) string {
	n.t.Helper()
	q := do[*flotillav1.GetQueueResponse](n, &flotillav1.GetQueueRequest{Queue: name}).GetQueue()
	return fmt.Sprintf("%d ready, %d in flight, %d delayed, %d dead, %d stopped", q.GetReady(), q.GetInFlight(), q.GetDelayed(), q.GetDead(), q.GetStopped())
}

func TestAcknowledgedMessagesLeaveNoRowsOrTimers(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	results := n.send(text("a", "b", "c")...)
	require.Less(t, results[0].GetId(), results[1].GetId())
	require.Equal(t, "3 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
	got := n.receive("q", 2)
	require.Equal(t, "a b", bodies(got))
	require.EqualValues(t, 1, got[0].GetDeliveries())
	require.EqualValues(t, 12_345, got[0].GetSentAt().AsTime().UnixMilli())
	require.Equal(t, "1 ready, 2 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
	require.Zero(t, n.ack(got...))
	require.Equal(t, 2, n.ack(got...), "their receipts are stale")
	require.Zero(t, n.ack(n.receive("q", 100)...))
	require.Empty(t, n.receive("q", 1))
	require.Len(t, n.Rows, 1, "only the queue's state row remains")
	n.pass(11 * time.Minute)
	require.Empty(t, n.Rows)
	require.Empty(t, n.Timers)
}

func TestVisibilityTimeoutExpires(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(text("a", "b", "c")...)
	first := n.receive("q", 3)
	n.pass(20 * time.Second)
	do[*flotillav1.ExtendMessagesResponse](n, &flotillav1.ExtendMessagesRequest{Queue: "q", Receipts: receipts(first[1])})
	n.pass(10 * time.Second)
	again := n.receive("q", 3)
	require.Equal(t, "a c", bodies(again), "messages return in order, except for the extended one")
	require.EqualValues(t, 2, again[0].GetDeliveries())
	require.Equal(t, 2, n.ack(first...), "two of the receipts are stale after redelivery")
	require.Zero(t, n.ack(again...))
	require.Equal(t, "0 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
	n.pass(time.Hour)
	require.Empty(t, n.Timers)
}

func TestExtendRequestCanShortenTheVisibilityTimeout(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(text("a", "b")...)
	got := n.receive("q", 2)
	do[*flotillav1.ExtendMessagesResponse](n, &flotillav1.ExtendMessagesRequest{Queue: "q", Receipts: receipts(got[0]), Visibility: durationpb.New(time.Second)})
	n.pass(time.Second)
	require.Equal(t, "a", bodies(n.receive("q", 2)))
}

func TestPrioritiesAndDelays(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(
		&flotillav1.NewMessage{Body: []byte("low")},
		&flotillav1.NewMessage{Body: []byte("high"), Priority: 9},
		&flotillav1.NewMessage{Body: []byte("later"), Priority: 9, Delay: durationpb.New(time.Minute)},
		&flotillav1.NewMessage{Body: []byte("at"), At: timestamppb.New(time.UnixMilli(12_345 + 30_000))},
		&flotillav1.NewMessage{Body: []byte("past"), At: timestamppb.New(time.UnixMilli(1))},
	)
	require.Equal(t, "3 ready, 0 in flight, 2 delayed, 0 dead, 0 stopped", n.is("q"))
	require.Equal(t, "high low past", bodies(do[*flotillav1.PeekMessagesResponse](n, &flotillav1.PeekMessagesRequest{Queue: "q"}).GetMessages()))
	n.ack(n.receive("q", 9)...)
	n.pass(29 * time.Second)
	require.Empty(t, n.receive("q", 9))
	n.pass(time.Second)
	require.Equal(t, "at", bodies(n.receive("q", 9)))
	n.pass(30 * time.Second)
	require.Equal(t, "later at", bodies(n.receive("q", 9)))
}

// A group with few messages in flight does not wait behind a group with many.
func TestGroupsWithFewerMessagesInFlightAreServedFirst(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	for i := range 100 {
		n.send(of("loud", fmt.Sprint("loud", i))...)
	}
	n.receive("q", 50)
	n.send(of("quiet", "quiet1", "quiet2")...)
	require.Equal(t, "quiet1 quiet2 loud50", bodies(n.receive("q", 3)))
	n.send(of("other", "o1", "o2")...)
	n.send(of("third", "t1", "t2")...)
	require.Equal(t, "o1 t1 o2 t2 loud51", bodies(n.receive("q", 5)), "equally loaded groups are served round-robin")
}

func TestFIFOGroupsDeliverOneMessageAtATime(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true})
	n.send(of("a", "a1", "a2", "a3")...)
	n.send(of("b", "b1")...)
	n.send(text("none1", "none2")...)
	got := n.receive("q", 9)
	require.Equal(t, "a1 b1 none1", bodies(got))
	n.nack(time.Second, false, got[0])
	require.Zero(t, n.ack(got[1:]...))
	require.Equal(t, "none2", bodies(n.receive("q", 9)), "group a waits for the retry of its first message")
	n.pass(time.Second)
	got = n.receive("q", 9)
	require.Equal(t, "a1", bodies(got))
	require.Zero(t, n.ack(got...))
	require.Equal(t, "a2", bodies(n.receive("q", 9)))
	n.pass(30 * time.Second)
	require.Equal(t, "none2 a2", bodies(n.receive("q", 9)), "messages are redelivered in the order of their return")
}

func TestDeadLetters(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{DeliveriesMax: 2, DeadLetterQueue: "dead"})
	n.send(text("a", "b")...)
	n.nack(0, true, n.receive("q", 2)...) // a nack with the untried flag does not count as a delivery
	n.nack(0, false, n.receive("q", 2)...)
	n.pass(time.Minute)
	n.nack(0, false, n.receive("q", 1)...)
	require.Equal(t, "1 ready, 0 in flight, 0 delayed, 1 dead, 0 stopped", n.is("q"))

	n.receive("q", 1)
	n.pass(time.Minute)
	require.Equal(t, "0 ready, 0 in flight, 0 delayed, 2 dead, 0 stopped", n.is("q"))
	dead := do[*flotillav1.PeekMessagesResponse](n, &flotillav1.PeekMessagesRequest{Queue: "dead"}).GetMessages()
	require.Equal(t, "a b", bodies(dead))
	require.Equal(t, "q", dead[0].GetDeadFrom())

	moved := do[*flotillav1.RedriveMessagesResponse](n, &flotillav1.RedriveMessagesRequest{Queue: "dead", Limit: 1})
	require.EqualValues(t, 1, moved.GetMoved())
	require.True(t, moved.GetMore())
	do[*flotillav1.RedriveMessagesResponse](n, &flotillav1.RedriveMessagesRequest{Queue: "dead", To: "other"})
	got := n.receive("q", 9)
	require.Equal(t, "a", bodies(got))
	require.EqualValues(t, 1, got[0].GetDeliveries(), "a redrive resets the delivery count")
	require.Empty(t, got[0].GetDeadFrom())
	require.Equal(t, "b", bodies(n.receive("other", 9)))

	_, err := n.Do(t, &flotillav1.RedriveMessagesRequest{Queue: "other"})
	require.NoError(t, err, "nothing to do")
	n.pass(time.Minute)
	_, err = n.Do(t, &flotillav1.RedriveMessagesRequest{Queue: "other"})
	require.Equal(t, "to", requireReason(t, err, flotillav1.Reason_REASON_INVALID_FIELD)["field"])
	require.Equal(t, "b", bodies(n.receive("other", 9)), "nothing is lost")
}

func TestFailedMessageBlocksItsGroupUntilTheGroupIsResumed(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true, Stops: true, DeliveriesMax: 1, DeadLetterQueue: "dead"})
	n.send(of("a", "a1", "a2")...)
	n.send(of("b", "b1")...)
	n.nack(0, false, n.receive("q", 1)...)
	require.Equal(t, "b1", bodies(n.receive("q", 9)))
	require.Equal(t, "2 ready, 1 in flight, 0 delayed, 0 dead, 1 stopped", n.is("q"))
	resume := func(skip bool) bool {
		return do[*flotillav1.ResumeGroupResponse](n, &flotillav1.ResumeGroupRequest{Queue: "q", Group: "a", Skip: skip}).GetResumed()
	}
	require.True(t, resume(false))
	require.False(t, resume(false))
	got := n.receive("q", 9)
	require.Equal(t, "a1", bodies(got))
	n.nack(0, false, got...)
	require.True(t, resume(true))
	require.Equal(t, "a2", bodies(n.receive("q", 9)))
	require.Equal(t, "0 ready, 2 in flight, 0 delayed, 1 dead, 0 stopped", n.is("q"))
}

func TestDeduplication(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{DeliveriesMax: 1, DeadLetterQueue: "dead", DedupWindow: durationpb.New(time.Minute)})
	with := func(id, body string) *flotillav1.NewMessage {
		return &flotillav1.NewMessage{Body: []byte(body), DedupId: id}
	}

	results := n.send(with("x", "1"), with("x", "2"), with("y", "3"))
	require.True(t, results[1].GetDuplicate())
	require.Equal(t, results[0].GetId(), results[1].GetId())
	require.False(t, results[2].GetDuplicate())
	n.nack(0, false, n.receive("q", 2)...)
	do[*flotillav1.RedriveMessagesResponse](n, &flotillav1.RedriveMessagesRequest{Queue: "dead"})
	got := n.receive("q", 9)
	require.Equal(t, "1 3", bodies(got), "a redriven message is not a duplicate")

	n.ack(got...)
	require.True(t, n.send(with("x", "4"))[0].GetDuplicate(), "deduplication continues after the acknowledgment")
	n.pass(time.Minute)
	require.False(t, n.send(with("x", "5"))[0].GetDuplicate())
	n.ack(n.receive("q", 9)...)
	n.pass(time.Minute)
	do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: "q", Remove: true})
	do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: "dead", Remove: true})
	n.pass(time.Hour)
	require.Empty(t, n.Rows)
	require.Empty(t, n.Timers)
}

func TestMessagesExpire(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{Retention: durationpb.New(time.Minute)})
	n.send(text("a", "b")...)
	n.pass(30 * time.Second)
	n.send(text("c")...)
	n.send(&flotillav1.NewMessage{Body: []byte("d"), Delay: durationpb.New(2 * time.Minute)})
	held := n.receive("q", 1)
	do[*flotillav1.ExtendMessagesResponse](n, &flotillav1.ExtendMessagesRequest{Queue: "q", Receipts: receipts(held...), Visibility: durationpb.New(time.Hour)})
	n.pass(30 * time.Second)
	require.Equal(t, "1 ready, 1 in flight, 1 delayed, 0 dead, 0 stopped", n.is("q"))
	n.pass(3 * time.Minute)
	require.Equal(t, "0 ready, 1 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
	require.Zero(t, n.ack(held...), "an expired message in flight can still be acknowledged")
	require.EqualValues(t, 3, do[*flotillav1.GetQueueResponse](n, &flotillav1.GetQueueRequest{Queue: "q"}).GetQueue().GetCounts().GetExpired())
}

func TestMessagesAreRedeliveredWhenTheirLeaseEnds(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(text("a", "b", "c")...)
	got := do[*flotillav1.ReceiveMessagesResponse](n, &flotillav1.ReceiveMessagesRequest{
		Queue: "q", Limit: 2, Lease: 7, Visibility: durationpb.New(12 * time.Hour),
	}).GetMessages()
	require.Len(t, n.Attached, 1)
	require.Zero(t, n.ack(got[0]))
	n.EndLease(t, 7)
	require.Equal(t, 1, n.ack(got[1]))
	got = n.receive("q", 9)
	require.Equal(t, "b c", bodies(got))
	require.Zero(t, n.ack(got...))
	require.Empty(t, n.Attached)
	_, err := n.Do(t, &flotillav1.ReceiveMessagesRequest{Queue: "q", Lease: 99})
	require.NoError(t, err, "an empty receive attaches nothing to the lease")
	n.send(text("d")...)
	_, err = n.Do(t, &flotillav1.ReceiveMessagesRequest{Queue: "q", Lease: 99})
	require.ErrorIs(t, err, mvcc.ErrLeaseNotFound)
	require.Equal(t, "1 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
}

// A message sent with after_lease becomes visible only when that lease ends. Until then, it can be withdrawn with its receipt.
func TestMessageCanBeDeferredUntilALeaseEnds(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{DeliveriesMax: 1, DeadLetterQueue: "dead", Retention: durationpb.New(time.Minute)})
	left := n.send(
		&flotillav1.NewMessage{Body: []byte("a"), AfterLease: 3}, &flotillav1.NewMessage{Body: []byte("b"), AfterLease: 3},
		&flotillav1.NewMessage{AfterLease: 99}, &flotillav1.NewMessage{AfterLease: 3, Delay: durationpb.New(time.Second)},
	)
	require.Equal(t, flotillav1.Reason_REASON_LEASE_NOT_FOUND, left[2].GetError().GetInfo().GetReason())
	require.NotNil(t, left[3].GetError())
	require.Equal(t, "0 ready, 0 in flight, 2 delayed, 0 dead, 0 stopped", n.is("q"))
	n.pass(time.Hour)
	require.Empty(t, n.receive("q", 9))
	require.Zero(t, n.ack(&flotillav1.Message{Receipt: left[1].GetReceipt()}))
	n.EndLease(t, 3)
	require.Len(t, n.Signals, 1)
	require.Equal(t, 1, n.ack(&flotillav1.Message{Receipt: left[0].GetReceipt()}))
	got := n.receive("q", 9)
	require.Equal(t, "a", bodies(got), "its retention period starts now, and no delivery was counted")
	require.Zero(t, n.ack(got...))
	require.Equal(t, "0 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
	require.Empty(t, n.Attached)
}

// A retried receive returns the same messages and receipts, even if the messages are large.
func TestRetriedReceiveReturnsTheSameMessages(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	req := &flotillav1.ReceiveMessagesRequest{RequestId: "once", Queue: "q", Limit: 3}
	require.Empty(t, do[*flotillav1.ReceiveMessagesResponse](n, req).GetMessages())
	large := strings.Repeat("x", 200<<10)
	n.send(text(large+"1", large+"2", large+"3", "4")...)
	first := do[*flotillav1.ReceiveMessagesResponse](n, req).GetMessages()
	require.Len(t, first, 3, "an empty receive is not stored for retries")
	again := do[*flotillav1.ReceiveMessagesResponse](n, req).GetMessages()
	require.Equal(t, fmt.Sprint(first), fmt.Sprint(again))
	require.Zero(t, n.ack(first[1]))
	require.Equal(t, receipts(first[0], first[2]), receipts(do[*flotillav1.ReceiveMessagesResponse](n, req).GetMessages()...))
	n.pass(time.Minute)
	require.Empty(t, do[*flotillav1.ReceiveMessagesResponse](n, req).GetMessages(), "the visibility timeout has expired")
	require.Len(t, n.receive("q", 9), 3)
}

func TestPurge(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{DeliveriesMax: 3, DeadLetterQueue: "dead"})
	for i := range 2000 {
		n.send(&flotillav1.NewMessage{Group: fmt.Sprint(i % 7), DedupId: fmt.Sprint(i), Body: []byte("old")}, &flotillav1.NewMessage{Delay: durationpb.New(time.Hour)})
	}
	held := n.receive("q", 100)
	require.EqualValues(t, 4000, do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: "q"}).GetMessages())
	require.Equal(t, "0 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
	require.Equal(t, 100, n.ack(held...))
	n.send(&flotillav1.NewMessage{Body: []byte("new"), DedupId: "1"})
	n.pass(0)
	require.Equal(t, "new", bodies(n.receive("q", 9)))
	require.Less(t, len(n.Rows), 10)
	info := do[*flotillav1.GetQueueResponse](n, &flotillav1.GetQueueRequest{Queue: "q"}).GetQueue()
	require.EqualValues(t, 3, info.GetSettings().GetDeliveriesMax(), "a purge keeps the settings")
	n.pass(2 * time.Hour)
	require.Equal(t, "1 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"), "timers from before the purge have no effect")
}

// An invalid message does not prevent the rest of its batch from being sent, except in a transaction.
func TestInvalidMessagesDoNotFailTheBatch(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	bad := []*flotillav1.NewMessage{
		{Body: make([]byte, 256<<10+1)},
		{Priority: 10},
		{Delay: durationpb.New(366 * 24 * time.Hour)},
		{Delay: durationpb.New(-time.Second)},
		{At: timestamppb.New(time.Now().Add(10 * 365 * 24 * time.Hour))},
		{At: timestamppb.New(time.Now()), Delay: durationpb.New(1)},
		{Group: strings.Repeat("g", 129)},
		{DedupId: strings.Repeat("g", 129)},
		{Attributes: map[string]string{"": "x"}},
		{Attributes: map[string]string{"x": strings.Repeat("x", 16<<10)}},
	}

	results := n.send(append(bad, text("good")...)...)
	for i := range bad {
		require.NotNil(t, results[i].GetError(), i)
		require.Zero(t, results[i].GetId())
	}
	require.Nil(t, results[len(bad)].GetError())
	require.Equal(t, "good", bodies(n.receive("q", 9)))

	n.InTxn = true
	for i, m := range bad {
		_, err := n.Do(t, &flotillav1.SendMessagesRequest{Queue: "q", Messages: append(text("good"), m)})
		require.True(t, mvcc.IsRefusal(err), "%d: %v", i, err)
	}

	_, err := n.Do(t, &flotillav1.AckMessagesRequest{Queue: "q", Receipts: []string{"1-0-0"}})
	require.ErrorIs(t, err, queue.ErrReceiptStale)
	require.Equal(t, "0 ready, 1 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
}

func TestForgedReceiptsAreRejected(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(text("a", "b")...)
	got := n.receive("q", 1)
	forged := []string{"", "-", "x", "1-", got[0].GetReceipt() + "0", "0" + got[0].GetReceipt(), strings.ToUpper(got[0].GetReceipt()) + "-", "zzzzzzzzzzzzzzzzzzzz-1", "-1-1"}
	for _, r := range do[*flotillav1.AckMessagesResponse](n, &flotillav1.AckMessagesRequest{Queue: "q", Receipts: forged}).GetResults() {
		require.NotNil(t, r.GetError())
	}
	require.Equal(t, "1 ready, 1 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
	require.Zero(t, n.ack(got...))
}

func TestFullQueueRejectsNewMessages(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{MessagesMax: 3})
	results := n.send(text("a", "b", "c", "d")...)
	require.Nil(t, results[2].GetError())
	require.Equal(t, flotillav1.Reason_REASON_QUOTA_EXCEEDED, results[3].GetError().GetInfo().GetReason())
	require.NotNil(t, results[3].GetError().GetInfo().GetRetryAfter())
	n.ack(n.receive("q", 2)...)
	n.MessagesMax = 2
	results = n.send(text("e", "f")...)
	require.Nil(t, results[0].GetError())
	require.NotNil(t, results[1].GetError())
	require.Equal(t, "c e", bodies(n.receive("q", 9)), "existing messages are kept")
}

func TestInvalidSettingsAreRejected(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	for message, settings := range map[string]*flotillav1.QueueSettings{
		"must be another queue":     {DeliveriesMax: 1, DeadLetterQueue: "q"},
		"must be set with":          {DeliveriesMax: 1},
		"must be 1 to 1000":         {DeliveriesMax: 1001, DeadLetterQueue: "d"},
		"must be 0 s to 12 h":       {Visibility: durationpb.New(13 * time.Hour)},
		"must be 1 min to 365 d":    {Retention: durationpb.New(time.Second)},
		"FIFO queue: also set fifo": {Stops: true},
		"requires deliveries_max":   {Stops: true, Fifo: true},
	} {
		_, err := n.Do(t, &flotillav1.SetQueueRequest{Queue: "q", Settings: settings})
		requireReason(t, err, flotillav1.Reason_REASON_INVALID_FIELD)
		require.ErrorContains(t, err, message)
	}
	n.send(text("a")...)
	_, err := n.Do(t, &flotillav1.SetQueueRequest{Queue: "q", Settings: &flotillav1.QueueSettings{Fifo: true}})
	require.ErrorIs(t, err, queue.ErrNotEmpty)
	n.ack(n.receive("q", 1)...)
	do[*flotillav1.SetQueueResponse](n, &flotillav1.SetQueueRequest{Queue: "q", Settings: &flotillav1.QueueSettings{Fifo: true}})
	require.Contains(t, n.send(&flotillav1.NewMessage{Priority: 1})[0].GetError().GetMessage(), "first in, first out")
	require.Contains(t, n.send(&flotillav1.NewMessage{Delay: durationpb.New(1)})[0].GetError().GetMessage(), "give the queue one")
}

// An operation reads the same number of rows in a queue of 50 messages as in a queue of 5,000.
func TestCostIsIndependentOfQueueDepth(t *testing.T) {
	t.Parallel()
	reads := func(depth int) (counts []int) {
		n := newNamespace(t, nil)
		for i := range depth {
			n.send(&flotillav1.NewMessage{Group: fmt.Sprint(i % (depth / 5))}, &flotillav1.NewMessage{Delay: durationpb.New(time.Duration(i+1) * time.Second)})
		}
		for _, do := range []func(){
			func() { n.send(text("a")...) }, func() { n.receive("q", 3) }, func() { n.pass(time.Second) }, func() { n.ack(n.receive("q", 1)...) },
		} {
			do()
			counts = append(counts, n.Reads)
		}
		return counts
	}
	require.Equal(t, reads(50), reads(5000))
}

func TestAwaitMessagesAndListQueuesRequests(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	ready := func() bool { return n.Ready(t, &flotillav1.AwaitMessagesRequest{Queue: "q"}) }
	require.False(t, ready())
	n.send(text("a")...)
	require.Len(t, n.Signals, 1)
	require.True(t, ready())

	n.receive("q", 1)
	require.False(t, ready())
	n.pass(time.Minute)
	require.Len(t, n.Signals, 1, "the returned message is signaled")
	require.True(t, ready())

	for _, name := range []string{"b/2", "b/1", "c"} {
		do[*flotillav1.SendMessagesResponse](n, &flotillav1.SendMessagesRequest{Queue: name, Messages: text("x")})
	}
	names := func(req *flotillav1.ListQueuesRequest) string {
		page := do[*flotillav1.ListQueuesResponse](n, req)
		var all []string
		for _, q := range page.GetQueues() {
			require.NotNil(t, q.GetOldestAt())
			all = append(all, q.GetName())
		}
		return fmt.Sprint(strings.Join(all, " "), " ", page.GetMore())
	}
	require.Equal(t, "b/1 b/2 c q false", names(&flotillav1.ListQueuesRequest{}))
	require.Equal(t, "b/1 true", names(&flotillav1.ListQueuesRequest{Prefix: "b/", Limit: 1}))
	require.Equal(t, "b/2 false", names(&flotillav1.ListQueuesRequest{Prefix: "b/", After: "b/1"}))
}
