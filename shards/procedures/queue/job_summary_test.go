package queue_test

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/tenancy"
)

// summaryFor returns the summary of a job as a caller sees it who has one action on one queue. A listing must show the same.
func (n *namespace) summaryFor(action tenancy.Action, name string, id uint64) *flotillav1.JobSummary {
	permissions := tenancy.Permissions{{Actions: action, Prefix: []byte(name)}}
	one := do[*flotillav1.GetJobResponse](n, &flotillav1.GetJobRequest{Queue: "q", Id: id})
	all := do[*flotillav1.ListJobsResponse](n, &flotillav1.ListJobsRequest{Queue: "q", State: one.GetJob().GetState()})
	queue.Procedure().Present(one, permissions, "default")
	queue.Procedure().Present(all, permissions, "default")
	require.Equal(n.t, one.GetJob().GetSummary().String(), all.GetJobs()[0].GetSummary().String())
	return one.GetJob().GetSummary()
}

func TestJobSummaryOutlivesItsMessageAndIsShownOnlyToReaders(t *testing.T) {
	t.Parallel()
	n := newTracked(t, &flotillav1.QueueSettings{DeliveriesMax: 1, DeadLetterQueue: "dead"})
	body := strings.Repeat("€", 100)
	id := n.send(&flotillav1.NewMessage{Body: []byte(body), Group: "acme", Attributes: map[string]string{"kind": "a" + strings.Repeat("é", 100)}})[0].GetId()
	require.Nil(t, n.summaryFor(tenancy.ActionQueueSend, "q", id))
	require.Nil(t, n.summaryFor(tenancy.ActionQueueReceive, "dead", id))

	n.nack(0, false, n.receive("q", 1)...)
	require.NotNil(t, n.summaryFor(tenancy.ActionQueueReceive, "dead", id), "the caller could peek at the dead letter")
	do[*flotillav1.RedriveMessagesResponse](n, &flotillav1.RedriveMessagesRequest{Queue: "dead"})
	n.ack(n.receive("q", 1)...)

	require.Nil(t, n.summaryFor(tenancy.ActionQueueSend, "q", id))
	for _, action := range []tenancy.Action{tenancy.ActionQueueReceive, tenancy.ActionInspect} {
		s := n.summaryFor(action, "q", id)
		require.Equal(t, []any{"a" + strings.Repeat("é", 63), "acme", body[:255], uint32(300)},
			[]any{s.GetKind(), s.GetGroup(), string(s.GetArguments()), s.GetArgumentsSize()})
	}
}

func TestLongFailureKeepsBothEnds(t *testing.T) {
	t.Parallel()
	for _, shift := range []string{"", "x"} { // one of the two cuts a character in half
		n := newTracked(t, &flotillav1.QueueSettings{})
		id := n.send(text("a")...)[0].GetId()
		first, last := "Traceback (most recent call last):"+shift, shift+"KeyError: 'customer'"
		do[*flotillav1.NackMessagesResponse](n, &flotillav1.NackMessagesRequest{
			Queue: "q", Receipts: receipts(n.receive("q", 1)...), Reason: first + strings.Repeat("é", 450) + last,
		})
		kept := n.job(id).GetFailures()[0].GetError()
		require.True(t, strings.HasPrefix(kept, first) && strings.HasSuffix(kept, last) && utf8.ValidString(kept), kept)
		require.LessOrEqual(t, len(kept), 512)
	}
}
