package queue_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
)

func (n *namespace) look(name string, id uint64) *flotillav1.GetMessageResponse {
	n.t.Helper()
	return do[*flotillav1.GetMessageResponse](n, &flotillav1.GetMessageRequest{Queue: name, Id: id})
}

func (n *namespace) cancel(id uint64) error {
	n.t.Helper()
	_, err := n.Do(n.t, &flotillav1.CancelMessageRequest{Queue: "q", Id: id, FoundAt: n.look("q", id).GetFoundAt()})
	return err
}

// reschedule makes a message available after a delay, or immediately if the delay is 0.
func (n *namespace) reschedule(id uint64, delay time.Duration) error {
	n.t.Helper()
	_, err := n.Do(n.t, &flotillav1.RescheduleMessageRequest{Queue: "q", Id: id, Delay: durationpb.New(delay), FoundAt: n.look("q", id).GetFoundAt()})
	return err
}

func TestOperationsByMessageID(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	messages := append(text("a", "b", "c", "d"), &flotillav1.NewMessage{Body: []byte("later"), At: timestamppb.New(time.UnixMilli(12_345 + 60_000))})
	messages[1].UniqueKey, messages[1].UniqueUntil = "k", untilDone
	sent := n.send(messages...)
	id := func(i int) uint64 { return sent[i].GetId() }
	a, b, c, d, later := id(0), id(1), id(2), id(3), id(4)

	seen := n.look("q", later)
	require.Equal(t, "later", string(seen.GetMessage().GetBody()))
	require.Equal(t, flotillav1.MessageState_MESSAGE_STATE_DELAYED, seen.GetState())
	require.EqualValues(t, 12_345+60_000, seen.GetDueAt().AsTime().UnixMilli())
	require.Equal(t, flotillav1.MessageState_MESSAGE_STATE_READY, n.look("q", b).GetState())
	got := n.receive("q", 1)
	require.Equal(t, flotillav1.MessageState_MESSAGE_STATE_IN_FLIGHT, n.look("q", a).GetState())
	require.EqualValues(t, 1, n.look("q", a).GetMessage().GetDeliveries())

	before := fmt.Sprint(n.Rows)
	require.ErrorIs(t, n.cancel(a), queue.ErrMessageInFlight)
	require.ErrorIs(t, n.reschedule(a, 0), queue.ErrMessageInFlight)
	require.ErrorIs(t, n.cancel(99), queue.ErrMessageNotFound)
	require.Equal(t, before, fmt.Sprint(n.Rows), "nothing changes")

	require.NoError(t, n.cancel(c)) // cancel a message that is neither first nor last
	require.NoError(t, n.cancel(b))
	require.Zero(t, n.keptOut(untilDone), "canceling the message frees its unique key")
	require.ErrorIs(t, n.cancel(b), queue.ErrMessageNotFound)
	require.Equal(t, "2 ready, 1 in flight, 1 delayed, 0 dead, 0 stopped", n.is("q"))
	require.Equal(t, "d another", bodies(n.peek("q")))
	require.NoError(t, n.reschedule(d, time.Hour))
	require.NoError(t, n.reschedule(later, 0))
	require.Equal(t, "another later", bodies(n.receive("q", 9)))
	n.nack(0, false, got...)
	require.NoError(t, n.reschedule(a, time.Minute))
	n.pass(59 * time.Minute)
	require.Equal(t, "another later a", bodies(n.receive("q", 9)))
	require.NoError(t, n.cancel(d))
	require.Equal(t, "0 ready, 3 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
	n.pass(time.Minute)
	require.Zero(t, n.ack(n.receive("q", 9)...))
	n.pass(11 * time.Minute)
	require.Empty(t, n.Rows)
	require.Empty(t, n.Timers)
}

// A canceled message normally leaves a placeholder row, unless it is the last message of its group and priority. Without that exception,
// repeated sends and cancellations would accumulate placeholders without bound, because placeholders do not count toward the queue's size
// limit.
func TestCancelingTheLastMessageLeavesNoRow(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(text("stays")...)
	rows := len(n.Rows)
	for range 3 {
		require.NoError(t, n.cancel(n.send(text("goes")...)[0].GetId()))
		require.Len(t, n.Rows, rows)
	}
	n.nack(0, false, n.receive("q", 1)...)
	back := n.send(text("comes back")...)
	got := n.receive("q", 2)
	n.nack(0, false, got...)
	require.NoError(t, n.cancel(back[0].GetId()))
	require.Len(t, n.Rows, rows)
	require.Equal(t, "1 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
	n.send(text("next")...)
	require.Equal(t, "stays next", bodies(n.receive("q", 9)))
}

func TestSingleDeadLetterCanBeRedriven(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(text("a", "b", "c")...)
	do[*flotillav1.NackMessagesResponse](n, &flotillav1.NackMessagesRequest{Queue: "q", Receipts: receipts(n.receive("q", 9)...), DeadLetter: true})
	b := n.peek("q/dead")[1].GetId()
	redrive := &flotillav1.RedriveMessageRequest{Queue: "q/dead", Id: b, FoundAt: n.look("q/dead", b).GetFoundAt()}
	do[*flotillav1.RedriveMessageResponse](n, redrive)
	require.Equal(t, "b", bodies(n.receive("q", 9)))
	require.Equal(t, "a c", bodies(n.peek("q/dead")))
	_, err := n.Do(t, redrive)
	requireReason(t, err, flotillav1.Reason_REASON_SHARD_BUSY)
	do[*flotillav1.SendMessagesResponse](n, &flotillav1.SendMessagesRequest{Queue: "q/dead", Messages: text("stray")})
	stray := n.peek("q/dead")[2].GetId()
	_, err = n.Do(t, &flotillav1.RedriveMessageRequest{Queue: "q/dead", Id: stray, FoundAt: n.look("q/dead", stray).GetFoundAt()})
	require.Equal(t, "to", requireReason(t, err, flotillav1.Reason_REASON_INVALID_FIELD)["field"])
	require.EqualValues(t, 2, do[*flotillav1.RedriveMessagesResponse](n, &flotillav1.RedriveMessagesRequest{Queue: "q/dead"}).GetMoved())
}

// A FIFO queue rejects a request to delay a single message, because that would change the order. Rescheduling can only end the retry
// delay of a group's first message early. If a failed message has stopped its group, canceling that message resumes the group.
func TestRescheduleAndCancelPreserveFIFOOrder(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true, DeliveriesMax: 2, DeadLetterQueue: "dead", Stops: true})
	first := n.send(text("a", "b", "c")...)[0].GetId()
	n.nack(time.Hour, false, n.receive("q", 1)...)
	require.Equal(t, "delay", requireReason(t, n.reschedule(n.all()[1], time.Minute), flotillav1.Reason_REASON_INVALID_FIELD)["field"])
	require.Empty(t, n.receive("q", 1))
	require.NoError(t, n.reschedule(first, 0))
	got := n.receive("q", 1)
	require.Equal(t, "a", bodies(got))
	n.nack(0, false, got...)
	require.Equal(t, "3 ready, 0 in flight, 0 delayed, 0 dead, 1 stopped", n.is("q"))
	require.NoError(t, n.cancel(first))
	n.pass(0)
	require.Equal(t, 1, n.Woken, "a waiting receiver is signaled for the next message")
	require.Equal(t, "2 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"), "the group resumes")
	require.Equal(t, "b", bodies(n.receive("q", 9)))
}

// all is a helper that returns the IDs of all messages in queue "q".
func (n *namespace) all() (ids []uint64) {
	for id := uint64(1); id < 100; id++ {
		if n.look("q", id).GetMessage() != nil {
			ids = append(ids, id)
		}
	}
	return ids
}
