package queue_test

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// If a receive request sets its Runs field, it returns several messages of a FIFO group. They must be the group's oldest messages, in
// order, after any sequence of acknowledgments and nacks. A group with messages in flight must return nothing.
func TestBatchDeliveryPreservesGroupOrder(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true})
		left := map[string][]uint64{} // the remaining messages of each group, in order
		underWay := map[uint64]*flotillav1.Message{}
		pick := func(t *rapid.T) *flotillav1.Message {
			if len(underWay) == 0 {
				t.Skip()
			}
			m := underWay[rapid.SampledFrom(slices.Sorted(maps.Keys(underWay))).Draw(t, "message")]
			delete(underWay, m.GetId())
			return m
		}
		gone := func(group string, id uint64) {
			left[group] = slices.DeleteFunc(left[group], func(other uint64) bool { return other == id })
		}
		groups := rapid.SampledFrom([]string{"a", "b"})
		t.Repeat(map[string]func(*rapid.T){
			"send": func(t *rapid.T) {
				group := groups.Draw(t, "group")
				for _, sent := range n.send(of(group, make([]string, rapid.IntRange(1, 12).Draw(t, "count"))...)...) {
					left[group] = append(left[group], sent.GetId())
				}
			},
			"receive": func(t *rapid.T) {
				req := &flotillav1.ReceiveMessagesRequest{Queue: "q", Limit: rapid.Uint32Range(1, 25).Draw(t, "limit"), Runs: rapid.IntRange(0, 3).Draw(t, "runs") > 0}
				most, free, got := 1, maps.Clone(left), map[string][]uint64{}
				if req.GetRuns() {
					most = 10
				}
				for _, m := range underWay {
					delete(free, m.GetGroup())
				}
				all := do[*flotillav1.ReceiveMessagesResponse](n, req).GetMessages()
				for _, m := range all {
					got[m.GetGroup()], underWay[m.GetId()] = append(got[m.GetGroup()], m.GetId()), m
				}
				for group, ids := range got {
					require.Equal(t, free[group][:min(len(ids), most, len(free[group]))], ids)
				}
				require.Len(t, all, min(int(req.GetLimit()), min(most, len(free["a"]))+min(most, len(free["b"]))))
			},
			"ack": func(t *rapid.T) {
				m := pick(t)
				do[proto.Message](n, &flotillav1.AckMessagesRequest{Queue: "q", Receipts: []string{m.GetReceipt()}})
				gone(m.GetGroup(), m.GetId())
			},
			"nack": func(t *rapid.T) {
				do[proto.Message](n, &flotillav1.NackMessagesRequest{Queue: "q", Receipts: []string{pick(t).GetReceipt()}})
			},
			"cancel": func(t *rapid.T) {
				group := groups.Draw(t, "group")
				if len(left[group]) == 0 {
					t.Skip()
				}
				id := rapid.SampledFrom(left[group]).Draw(t, "message")
				if underWay[id] != nil {
					t.Skip()
				}
				found := do[*flotillav1.GetMessageResponse](n, &flotillav1.GetMessageRequest{Queue: "q", Id: id})
				do[proto.Message](n, &flotillav1.CancelMessageRequest{Queue: "q", Id: id, FoundAt: found.GetFoundAt()})
				gone(group, id)
			},
			"time is over": func(*rapid.T) {
				n.Pass(n.t, 30_000)
				clear(underWay)
			},
		})
	})
}

func TestReceiveReturnsOneMessagePerGroupIfTheQueueStopsOnFailure(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true, Stops: true, DeliveriesMax: 1, DeadLetterQueue: "dead"})
	n.send(text("a", "b")...)
	require.Equal(t, "a", bodies(do[*flotillav1.ReceiveMessagesResponse](n, &flotillav1.ReceiveMessagesRequest{Queue: "q", Limit: 10, Runs: true}).GetMessages()))
}

// The messages of a received batch can be returned to the queue in any order. Those that have reached their delivery limit must still
// arrive in the dead-letter queue in their original order. The dead-letter queue is also a FIFO queue.
func TestBatchesAreDeadLetteredInOrder(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true, DeliveriesMax: 1, DeadLetterQueue: "dead"})
		n.send(text("a", "b", "c", "d", "e")...)
		runOf := func(name string) []*flotillav1.Message {
			return do[*flotillav1.ReceiveMessagesResponse](n, &flotillav1.ReceiveMessagesRequest{Queue: name, Limit: 10, Runs: true}).GetMessages()
		}
		run := runOf("q")
		dead := slices.Clone(run)
		for _, m := range rapid.Permutation(run).Draw(t, "order") {
			switch receipts := []string{m.GetReceipt()}; rapid.SampledFrom([]string{"ack", "nack", "nothing"}).Draw(t, "fate") {
			case "ack":
				do[proto.Message](n, &flotillav1.AckMessagesRequest{Queue: "q", Receipts: receipts})
				dead = slices.DeleteFunc(dead, func(other *flotillav1.Message) bool { return other == m })
			case "nack":
				do[proto.Message](n, &flotillav1.NackMessagesRequest{Queue: "q", Receipts: receipts})
			}
		}
		n.Pass(t, 30_000)
		require.Zero(t, n.described().GetQueue().GetReady())
		require.Equal(t, bodies(dead), bodies(runOf("dead")))
		require.Equal(t, len(dead) > 0, do[*flotillav1.GetQueueResponse](n, &flotillav1.GetQueueRequest{Queue: "dead"}).GetQueue().GetSettings().GetFifo())
	})
}

func TestMessageInTheMiddleOfAGroupIsDeadLetteredAtItsDeliveryLimit(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true, DeliveriesMax: 1, DeadLetterQueue: "dead"})
	n.send(text("a", "b", "c")...)
	two := &flotillav1.ReceiveMessagesRequest{Queue: "q", Limit: 2, Runs: true}
	run := do[*flotillav1.ReceiveMessagesResponse](n, two).GetMessages()
	do[proto.Message](n, &flotillav1.NackMessagesRequest{Queue: "q", Receipts: []string{run[0].GetReceipt()}, Untried: true})
	do[proto.Message](n, &flotillav1.NackMessagesRequest{Queue: "q", Receipts: []string{run[1].GetReceipt()}})
	require.Equal(t, bodies([]*flotillav1.Message{{Body: []byte("a")}, {Body: []byte("c")}}), bodies(do[*flotillav1.ReceiveMessagesResponse](n, two).GetMessages()))
	require.Equal(t, "b", bodies(n.receive("dead", 10)))
}

func TestGroupIsStoppedOnlyOnceWhenABatchOfItsMessagesFails(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true})
	n.send(text("a", "b")...)
	do[proto.Message](n, &flotillav1.ReceiveMessagesRequest{Queue: "q", Limit: 10, Runs: true})
	do[proto.Message](n, &flotillav1.SetQueueRequest{Queue: "q", Settings: &flotillav1.QueueSettings{Fifo: true, Stops: true, DeliveriesMax: 1, DeadLetterQueue: "dead"}})
	n.Pass(t, 30_000)
	require.EqualValues(t, 1, n.described().GetQueue().GetStopped())
	do[proto.Message](n, &flotillav1.ResumeGroupRequest{Queue: "q"})
	require.Equal(t, "a", bodies(n.receive("q", 10)))
}
