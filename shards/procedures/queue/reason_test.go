package queue_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
)

// shown is like do, but returns the response as the gateway passes it on.
func shown[A proto.Message](n *namespace, req proto.Message) A {
	n.t.Helper()
	response := do[A](n, req)
	queue.Procedure().Present(response, nil, "default")
	return response
}

func (n *namespace) peek(name string) []*flotillav1.Message {
	n.t.Helper()
	return shown[*flotillav1.PeekMessagesResponse](n, &flotillav1.PeekMessagesRequest{Queue: name}).GetMessages()
}

// A nack with dead_letter moves the message immediately, even if no dead-letter queue is configured.
func TestNackCanDeadLetterAMessageImmediately(t *testing.T) {
	t.Parallel()
	for letters, settings := range map[string]*flotillav1.QueueSettings{
		"q/dead": nil, "graves": {DeadLetterQueue: "graves", DeliveriesMax: 9}, "stopped": {DeadLetterQueue: "stopped", DeliveriesMax: 9, Fifo: true, Stops: true},
	} {
		n := newNamespace(t, settings)
		n.send(text("a", "b")...)
		n.nack(0, false, n.receive("q", 1)...)
		first := n.receive("q", 1)
		do[*flotillav1.NackMessagesResponse](n, &flotillav1.NackMessagesRequest{Queue: "q", Receipts: receipts(first...), DeadLetter: true, Reason: "no such address"})
		require.Equal(t, "1 ready, 0 in flight, 0 delayed, 1 dead, 0 stopped", n.is("q"))
		dead := n.peek(letters)[0]
		require.Equal(t, []any{"a", "q", "no such address", uint32(2)}, []any{string(dead.GetBody()), dead.GetDeadFrom(), dead.GetReason(), dead.GetDeadDeliveries()})
		do[*flotillav1.RedriveMessagesResponse](n, &flotillav1.RedriveMessagesRequest{Queue: letters})
		back := n.peek("q")
		require.Len(t, back, 2)
		require.Empty(t, back[1].GetReason()+back[1].GetDeadFrom())
		require.Zero(t, back[1].GetDeadDeliveries())
	}
}

// A message keeps its latest failure reason, and a dead letter always has a reason.
func TestFailureReasonsAreStored(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{DeliveriesMax: 3, DeadLetterQueue: "dead"})
	nack := func(reason string) {
		t.Helper()
		do[*flotillav1.NackMessagesResponse](n, &flotillav1.NackMessagesRequest{Queue: "q", Receipts: receipts(n.receive("q", 1)...), Reason: reason})
	}

	n.send(text("a")...)
	nack("the mail server is away")
	require.Equal(t, "the mail server is away", n.peek("q")[0].GetReason())
	n.nack(0, true, n.receive("q", 1)...)
	require.Equal(t, "the mail server is away", n.peek("q")[0].GetReason(), "an untried nack keeps the earlier reason")

	n.receive("q", 1)
	n.pass(time.Minute)
	require.Equal(t, "the visibility timeout expired", n.peek("q")[0].GetReason())
	do[*flotillav1.ReceiveMessagesResponse](n, &flotillav1.ReceiveMessagesRequest{Queue: "q", Lease: 1})
	n.EndLease(t, 1)
	require.Equal(t, "the consumer's lease ended", n.peek("dead")[0].GetReason())

	n.send(text("b")...)
	nack("")
	nack("")
	nack("")
	require.Equal(t, "it was nacked without a reason", n.peek("dead")[1].GetReason())

	n.OldLevel = 8
	n.send(text("c")...)
	nack("as replicas of a former version do")
	require.Empty(t, n.peek("q")[0].GetReason())
}

// Rows store the server's own reasons as codes, and every response that has a message or a job turns them into text.
func TestStoredReasonsAreCodes(t *testing.T) {
	t.Parallel()
	const timedOut = "the visibility timeout expired"
	n := newTracked(t, &flotillav1.QueueSettings{})
	id := n.send(text("a")...)[0].GetId()
	n.receive("q", 1)
	n.pass(time.Minute)
	for _, row := range n.Rows {
		require.NotContains(t, string(row), "timeout")
	}
	failure := shown[*flotillav1.ListJobsResponse](n, &flotillav1.ListJobsRequest{Queue: "q", State: flotillav1.JobState_JOB_STATE_READY}).GetJobs()[0].GetFailures()[0]
	require.Equal(t, timedOut, failure.GetError())
	require.Zero(t, failure.GetCause())
	for _, m := range []*flotillav1.Message{
		n.peek("q")[0],
		shown[*flotillav1.GetMessageResponse](n, &flotillav1.GetMessageRequest{Queue: "q", Id: id}).GetMessage(),
		shown[*flotillav1.ReceiveMessagesResponse](n, &flotillav1.ReceiveMessagesRequest{Queue: "q"}).GetMessages()[0],
	} {
		require.Equal(t, timedOut, m.GetReason())
		require.Zero(t, m.GetCause())
	}

	do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: "q"})
	require.Equal(t, "the queue was purged", n.job(id).GetReason())
	n.pass(time.Second)
	require.Equal(t, "the queue was purged", n.job(id).GetReason())
	for _, row := range n.Rows {
		require.NotContains(t, string(row), "purged")
	}
}

// A caller's reason is never mistaken for one of the server's.
func TestCallersReasonIsKeptAsItIs(t *testing.T) {
	t.Parallel()
	const reason = "nobody acknowledged it in time"
	n := newTracked(t, &flotillav1.QueueSettings{})
	id := n.send(text("a")...)[0].GetId()
	do[*flotillav1.NackMessagesResponse](n, &flotillav1.NackMessagesRequest{Queue: "q", Receipts: receipts(n.receive("q", 1)...), Reason: reason})
	require.Equal(t, reason, n.job(id).GetFailures()[0].GetError())
}

func TestInvalidFailureReasonsAreRejected(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(text("a")...)
	got := receipts(n.receive("q", 1)...)
	for want, req := range map[string]*flotillav1.NackMessagesRequest{
		"message_reason_bytes_max":                     {Reason: strings.Repeat("x", 1025)},
		"dead_letter: cannot be combined with untried": {DeadLetter: true, Untried: true},
		"dead_letter: and a delay do not":              {DeadLetter: true, Delay: durationpb.New(time.Second)},
	} {
		req.Queue, req.Receipts = "q", got
		_, err := n.Do(t, req)
		reason := flotillav1.Reason_REASON_INVALID_FIELD
		if len(req.GetReason()) > 1024 {
			reason = flotillav1.Reason_REASON_TOO_LARGE
		}
		requireReason(t, err, reason)
		require.ErrorContains(t, err, want)
	}
	require.Equal(t, "0 ready, 1 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
	_, err := n.Do(t, &flotillav1.NackMessagesRequest{Queue: strings.Repeat("q", 252), Receipts: got, DeadLetter: true})
	requireReason(t, err, flotillav1.Reason_REASON_INVALID_FIELD)
	require.ErrorContains(t, err, "its name is too long")
}
