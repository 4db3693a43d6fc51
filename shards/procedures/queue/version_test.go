package queue_test

import (
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
)

func (n *namespace) described() *flotillav1.GetQueueResponse {
	n.t.Helper()
	return do[*flotillav1.GetQueueResponse](n, &flotillav1.GetQueueRequest{Queue: "q"})
}

func notes(name, value string) *flotillav1.QueueNotes {
	return &flotillav1.QueueNotes{Notes: map[string]string{name: value}}
}

func TestQueueVersionsNeverRepeat(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	require.Zero(t, n.described().GetVersion())
	var old uint64
	for _, change := range []proto.Message{
		&flotillav1.SetQueueRequest{Queue: "q", IfVersion: new(uint64(0))},
		&flotillav1.SetQueueRequest{Queue: "q", Notes: notes("a", "b")},
		&flotillav1.PurgeQueueRequest{Queue: "q"},
		&flotillav1.PurgeQueueRequest{Queue: "q", Remove: true},
		&flotillav1.SendMessagesRequest{Queue: "q", Messages: text("m")},
		&flotillav1.SetQueueRequest{Queue: "q"},
	} {
		do[proto.Message](n, change)
		late := []proto.Message{&flotillav1.SetQueueRequest{Queue: "q", IfVersion: &old}}
		if old != 0 {
			late = append(late, &flotillav1.SendMessagesRequest{Queue: "q", IfVersion: old, Messages: text("m")}, &flotillav1.ReceiveMessagesRequest{Queue: "q", IfVersion: old})
		}
		for _, req := range late {
			_, err := n.Do(t, req)
			require.ErrorIs(t, err, queue.ErrVersionMismatch, "%T after %v", req, change)
		}
		old = n.described().GetVersion()
	}
	do[proto.Message](n, &flotillav1.SendMessagesRequest{Queue: "q", IfVersion: old, Messages: text("m")})
	require.Len(t, do[*flotillav1.ReceiveMessagesResponse](n, &flotillav1.ReceiveMessagesRequest{Queue: "q", IfVersion: old, Limit: 10}).GetMessages(), 2)
}

func TestQueueMetadataIsKeptUntilTheQueueIsDeleted(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	do[proto.Message](n, &flotillav1.SetQueueRequest{Queue: "q", Notes: notes("a", "b")})
	do[proto.Message](n, &flotillav1.SetQueueRequest{Queue: "q"})
	do[proto.Message](n, &flotillav1.PurgeQueueRequest{Queue: "q"})
	n.Pass(n.t, 3_600_000)
	_, err := n.Do(t, &flotillav1.SetQueueRequest{Queue: "q", Notes: notes("a", strings.Repeat("b", 128<<10))})
	require.Equal(t, "queue_notes_bytes_max", requireReason(t, err, flotillav1.Reason_REASON_TOO_LARGE)["limit"])
	require.Equal(t, map[string]string{"a": "b"}, n.described().GetNotes().GetNotes())

	do[proto.Message](n, &flotillav1.PurgeQueueRequest{Queue: "q", Remove: true})
	n.Pass(n.t, 1000)
	require.Empty(t, n.Rows)
}

func TestLargeMessagesRequireOptIn(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	messages := []*flotillav1.NewMessage{{Body: make([]byte, 3<<19)}, {Body: make([]byte, 3<<19), Attributes: map[string]string{"a": ""}}}
	require.NotNil(t, n.send(messages[0])[0].GetError())
	results := do[*flotillav1.SendMessagesResponse](n, &flotillav1.SendMessagesRequest{Queue: "q", Messages: messages, Large: true}).GetResults()
	require.Nil(t, results[0].GetError())
	require.Equal(t, flotillav1.Reason_REASON_TOO_LARGE, results[1].GetError().GetInfo().GetReason())
}

func TestLookupOfRequeuedMessagesSkipsNewMessagesAndOtherGroups(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	sent := n.send(of("g", "back", "never received")...)
	n.receive("q", 1)
	n.Pass(n.t, 30_000)
	found := func(id uint64, group string) bool {
		return do[*flotillav1.GetMessageResponse](n, &flotillav1.GetMessageRequest{Queue: "q", Id: id, CameBack: &flotillav1.CameBack{Group: group}}).GetMessage() != nil
	}
	require.Equal(t, []bool{true, false, false}, []bool{found(sent[0].GetId(), "g"), found(sent[0].GetId(), "other"), found(sent[1].GetId(), "g")})
}

func TestLookupOfRequeuedMessagesScansALimitedNumberOfMessages(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{Delay: durationpb.New(time.Hour)})
	var last uint64
	for range 10 {
		last = n.send(text(make([]string, 1000)...)...)[999].GetId()
	}
	beyond := n.send(text("m")...)[0].GetId()
	found := func(id uint64, where *flotillav1.CameBack) bool {
		return do[*flotillav1.GetMessageResponse](n, &flotillav1.GetMessageRequest{Queue: "q", Id: id, CameBack: where}).GetMessage() != nil
	}
	require.Equal(t, []bool{true, false, true}, []bool{found(last, &flotillav1.CameBack{}), found(beyond, &flotillav1.CameBack{}), found(beyond, nil)})
}

func TestNumberOfQueueMetadataEntriesIsLimited(t *testing.T) {
	t.Parallel()
	n, many := newNamespace(t, nil), notes("0", "")
	for i := range 100 {
		many.Notes[strconv.Itoa(i)] = ""
	}
	do[proto.Message](n, &flotillav1.SetQueueRequest{Queue: "q", Notes: many})
	many.Notes["one more"] = ""
	_, err := n.Do(t, &flotillav1.SetQueueRequest{Queue: "q", Notes: many})
	require.Equal(t, "queue_notes_max", requireReason(t, err, flotillav1.Reason_REASON_TOO_LARGE)["limit"])
}
