package queue_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/work"
)

// deadLetter sends messages to a queue, and moves them to the shared dead-letter queue "dead".
func (n *namespace) deadLetter(source string, messages ...*flotillav1.NewMessage) {
	do[*flotillav1.SetQueueResponse](n, &flotillav1.SetQueueRequest{Queue: source, Settings: &flotillav1.QueueSettings{DeadLetterQueue: "dead"}})
	do[*flotillav1.SendMessagesResponse](n, &flotillav1.SendMessagesRequest{Queue: source, Messages: messages})
	for got := n.receive(source, 100); len(got) > 0; got = n.receive(source, 100) {
		do[*flotillav1.NackMessagesResponse](n, &flotillav1.NackMessagesRequest{Queue: source, Receipts: receipts(got...), DeadLetter: true})
	}
}

// redrivePages redrives the dead letters of "q", and returns how many each call has moved.
func (n *namespace) redrivePages(limit uint32) (moved []uint32) {
	for req := (&flotillav1.RedriveMessagesRequest{Queue: "dead", Source: "q", Limit: limit}); ; {
		page := do[*flotillav1.RedriveMessagesResponse](n, req)
		moved = append(moved, page.GetMoved())
		if req.PageToken = page.GetNextPageToken(); !page.GetMore() {
			return moved
		}
	}
}

func TestRedriveOfOneSourceLeavesTheOthers(t *testing.T) {
	t.Parallel()
	for _, limit := range []uint32{0, 1, 2} {
		n := newNamespace(t, nil)
		n.deadLetter("q", text("held", "1", "2")...)
		n.deadLetter("other", text("x", "y")...)
		n.deadLetter("q", text("3")...)
		n.deadLetter("other", of("g", "z")...)
		n.deadLetter("q", of("g", "4")...)
		n.receive("dead", 2)                                                                                                                 // "held" and "z"
		do[*flotillav1.NackMessagesResponse](n, &flotillav1.NackMessagesRequest{Queue: "dead", Receipts: receipts(n.receive("dead", 1)...)}) // "1"

		for _, moved := range n.redrivePages(limit) {
			require.True(t, limit == 0 || moved <= limit)
		}
		require.Equal(t, "1 2 3 4", bodies(n.peek("q")))
		require.Equal(t, "2 ready, 2 in flight, 0 delayed, 0 dead, 0 stopped", n.is("dead"))
		require.Equal(t, "x y", bodies(n.receive("dead", 10)))
		require.Empty(t, n.peek("other"))
		do[*flotillav1.PurgeQueueResponse](n, &flotillav1.PurgeQueueRequest{Queue: "other", Remove: true})
		n.requireNothingLeft()
	}
}

func TestRedriveOfOneSourceExaminesABoundedNumberOfMessages(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.deadLetter("other", text("x", "y")...)
	n.deadLetter("q", of("g", "mine")...)
	n.Overhead = work.EntryUnits
	require.Equal(t, []uint32{0, 0, 0, 1, 0}, n.redrivePages(0))
	require.Equal(t, "mine", bodies(n.peek("q")))
}

func TestRedriveOfOneSourceStopsAtAFullQueue(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.deadLetter("q", text("1", "2")...)
	n.set(&flotillav1.QueueSettings{MessagesMax: 1})
	req := &flotillav1.RedriveMessagesRequest{Queue: "dead", Source: "q"}
	page := do[*flotillav1.RedriveMessagesResponse](n, req)
	require.True(t, page.GetMoved() == 1 && page.GetMore())
	req.PageToken = page.GetNextPageToken()
	_, err := n.Do(t, req)
	requireReason(t, err, flotillav1.Reason_REASON_QUOTA_EXCEEDED)
	n.ack(n.receive("q", 1)...)
	do[*flotillav1.RedriveMessagesResponse](n, req)
	require.Equal(t, "2", bodies(n.peek("q")))
}

func FuzzRedrivePageToken(f *testing.F) {
	for _, token := range []string{"!", "AA", "AIAAAAAAAAAA", "_____________w"} {
		f.Add(token)
	}
	f.Fuzz(func(t *testing.T, token string) {
		n := newNamespace(t, nil)
		n.deadLetter("other", text("x")...)
		if _, err := n.Do(t, &flotillav1.RedriveMessagesRequest{Queue: "dead", Source: "q", PageToken: token}); err != nil {
			require.ErrorContains(t, err, "page_token")
		}
		require.Equal(t, "x", bodies(n.peek("dead")))
	})
}
