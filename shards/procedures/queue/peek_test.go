package queue_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Consecutive pages of a peek neither skip nor repeat messages, even if the queue has several groups, requeued messages, and placeholders
// for canceled messages.
func TestPaginatedPeekReturnsEachMessageExactlyOnce(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	var messages []*flotillav1.NewMessage
	for body := range strings.FieldsSeq("a1 a2 a3 a4 a5 b1 b2 c1 d1 d2") {
		messages = append(messages, &flotillav1.NewMessage{Body: []byte(body), Group: body[:1]})
	}
	n.send(messages...)
	id := n.peek("q")[2].GetId()
	found := do[*flotillav1.GetMessageResponse](n, &flotillav1.GetMessageRequest{Queue: "q", Id: id}).GetFoundAt()
	do[*flotillav1.CancelMessageResponse](n, &flotillav1.CancelMessageRequest{Queue: "q", Id: id, FoundAt: found})
	n.nack(0, false, n.receive("q", 1)...)

	page := func(skip, limit int) string {
		req := &flotillav1.PeekMessagesRequest{Queue: "q", Skip: uint32(skip), Limit: uint32(limit)}
		var all strings.Builder
		for _, m := range do[*flotillav1.PeekMessagesResponse](n, req).GetMessages() {
			all.Write(m.GetBody())
		}
		return all.String()
	}
	all := page(0, 100)
	require.Equal(t, "b1b2c1d1d2a1a2a4a5", all)
	for skip := range 11 {
		require.Equal(t, all[min(2*skip, len(all)):min(2*skip+4, len(all))], page(skip, 2), "after %d", skip)
	}
	_, err := n.Do(t, &flotillav1.PeekMessagesRequest{Queue: "q", Skip: 10_001})
	requireReason(t, err, flotillav1.Reason_REASON_INVALID_FIELD)
	require.ErrorContains(t, err, "skip: must be at most 10,000")
}

func TestPeekTruncatesBodies(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(text("a long one", "ab")...)
	cut := do[*flotillav1.PeekMessagesResponse](n, &flotillav1.PeekMessagesRequest{Queue: "q", BodyBytesMax: 6})
	require.Equal(t, "a long", string(cut.GetMessages()[0].GetBody()))
	require.Equal(t, "ab", string(cut.GetMessages()[1].GetBody()))
	require.Equal(t, []uint32{10, 2}, cut.GetBodySizes())
	require.Equal(t, "a long one", string(n.peek("q")[0].GetBody()))
}

func TestPeekListsDelayedMessagesByDueTime(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	page := func(skip, limit uint32) []*flotillav1.Message {
		return do[*flotillav1.PeekMessagesResponse](n, &flotillav1.PeekMessagesRequest{Queue: "q", Delayed: true, Skip: skip, Limit: limit}).GetMessages()
	}
	n.send(text("retry", "ready")...)
	require.Empty(t, page(0, 0))
	n.send(&flotillav1.NewMessage{Body: []byte("late"), Delay: durationpb.New(time.Hour)}, &flotillav1.NewMessage{Body: []byte("soon"), Delay: durationpb.New(time.Second)})
	n.nack(time.Minute, false, n.receive("q", 1)...)
	require.Equal(t, "soon retry late", bodies(page(0, 0)))
	require.Equal(t, "retry", bodies(page(1, 1)))
	require.EqualValues(t, n.Time+1000, page(0, 1)[0].GetDueAt().AsTime().UnixMilli())
	n.pass(time.Minute)
	require.Equal(t, "late", bodies(page(0, 0)))
}
