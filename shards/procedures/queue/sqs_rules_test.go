package queue_test

import (
	"bytes"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func (n *namespace) receiveAsSQS(limit uint32) []*flotillav1.Message {
	n.t.Helper()
	return do[*flotillav1.ReceiveMessagesResponse](n, &flotillav1.ReceiveMessagesRequest{Queue: "q", Limit: limit, Runs: true, SqsRules: true}).GetMessages()
}

// With sqs_rules, a receive returns the oldest messages of a group, but stops at the first message that is in flight. The queue's
// statistics report the age of the oldest message that a receive would return.
func TestSQSReceiveStopsAtTheFirstMessageInFlight(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true})
		var left []uint64
		sentMS, inFlight := map[uint64]int64{}, map[uint64]*flotillav1.Message{}
		visible := func() []uint64 {
			if at := slices.IndexFunc(left, func(id uint64) bool { return inFlight[id] != nil }); at >= 0 {
				return left[:at]
			}
			return left
		}
		settled := func(t *rapid.T) *flotillav1.Message {
			if len(inFlight) == 0 {
				t.Skip()
			}
			m := inFlight[rapid.SampledFrom(slices.Sorted(maps.Keys(inFlight))).Draw(t, "message")]
			delete(inFlight, m.GetId())
			return m
		}
		remove := func(id uint64) { left = slices.DeleteFunc(left, func(other uint64) bool { return other == id }) }
		t.Repeat(map[string]func(*rapid.T){
			"send": func(t *rapid.T) {
				for range rapid.IntRange(1, 6).Draw(t, "count") {
					n.Time++
					id := n.send(text("m")...)[0].GetId()
					left, sentMS[id] = append(left, id), int64(n.Time)
				}
			},
			"receive": func(t *rapid.T) {
				limit := rapid.IntRange(1, 10).Draw(t, "limit")
				want := visible()
				got := n.receiveAsSQS(uint32(limit))
				require.Len(t, got, min(limit, len(want)))
				for i, m := range got {
					require.Equal(t, want[i], m.GetId())
					inFlight[m.GetId()] = m
				}
			},
			"ack": func(t *rapid.T) {
				m := settled(t)
				n.ack(m)
				remove(m.GetId())
			},
			"nack": func(t *rapid.T) { n.nack(0, false, settled(t)) },
			"cancel": func(t *rapid.T) {
				if len(left) == 0 {
					t.Skip()
				}
				id := rapid.SampledFrom(left).Draw(t, "message")
				if inFlight[id] != nil {
					t.Skip()
				}
				found := do[*flotillav1.GetMessageResponse](n, &flotillav1.GetMessageRequest{Queue: "q", Id: id})
				do[proto.Message](n, &flotillav1.CancelMessageRequest{Queue: "q", Id: id, FoundAt: found.GetFoundAt()})
				remove(id)
			},
			"time out": func(*rapid.T) {
				n.pass(30 * time.Second)
				clear(inFlight)
			},
			"statistics": func(t *rapid.T) {
				n.pass(0) // fire the timer that removes canceled messages from the front of the queue
				oldest := n.described().GetQueue().GetOldestAt()
				if first := visible(); len(first) > 0 {
					require.Equal(t, sentMS[first[0]], oldest.AsTime().UnixMilli())
				} else {
					require.Nil(t, oldest)
				}
			},
		})
	})
}

func TestSQSModeDeadLettersMessagesOnTheNextReceive(t *testing.T) {
	t.Parallel()
	for _, fifo := range []bool{false, true} {
		settings := &flotillav1.QueueSettings{Fifo: fifo, DeliveriesMax: 1, DeadLetterQueue: "dead"}
		n := newNamespace(t, settings)
		n.send(text("a", "b", "c")...)
		n.receiveAsSQS(2)
		n.pass(time.Minute)
		require.Equal(t, "3 ready, 0 in flight, 0 delayed, 0 dead, 0 stopped", n.is("q"))
		require.Equal(t, "c", bodies(n.receiveAsSQS(10)))
		require.Equal(t, "a b", bodies(n.peek("dead")))
		require.Equal(t, fifo, do[*flotillav1.GetQueueResponse](n, &flotillav1.GetQueueRequest{Queue: "dead"}).GetQueue().GetSettings().GetFifo())

		n.pass(time.Minute)
		settings.DeliveriesMax = 2
		do[proto.Message](n, &flotillav1.SetQueueRequest{Queue: "q", Settings: settings})
		require.Equal(t, "c", bodies(n.receiveAsSQS(10)), "the limit at the time of the receive counts")
	}
}

// Replicas of the previous version do not know the fields sqs_rules and former_dedup_id. Until the cluster reaches the feature level that
// introduced these fields, a request must therefore store the same rows with and without them.
func TestSQSModeIsIgnoredAtOlderFeatureLevels(t *testing.T) {
	t.Parallel()
	rows := func(set bool) map[string][]byte {
		n := newNamespace(t, &flotillav1.QueueSettings{Fifo: true, DeliveriesMax: 1, DeadLetterQueue: "dead"})
		n.OldLevel = 9
		second := &flotillav1.NewMessage{DedupId: "b"}
		if set {
			second.FormerDedupId = "a"
		}
		n.send(&flotillav1.NewMessage{DedupId: "a"}, second)
		do[proto.Message](n, &flotillav1.ReceiveMessagesRequest{Queue: "q", Runs: true, SqsRules: set})
		n.pass(time.Minute)
		do[proto.Message](n, &flotillav1.ReceiveMessagesRequest{Queue: "q", Runs: true, SqsRules: set})
		return n.Rows
	}
	require.Equal(t, rows(false), rows(true))
}

func TestQueueStatisticsAreComputedWithoutReadingMessages(t *testing.T) {
	t.Parallel()
	n := newNamespace(t, nil)
	n.send(of("a", "payload", "payload")...)
	n.send(of("b", "payload")...)
	n.receive("q", 1)
	want := n.described()
	for key, row := range n.Rows {
		if bytes.Contains(row, []byte("payload")) {
			n.SetRow(t, key, nil)
		}
	}
	require.True(t, proto.Equal(want, n.described()))
	require.NotNil(t, want.GetQueue().GetOldestAt())
}

// Each group caches the send time of its first message. The receive below leaves a large message at the front of every group. The read
// limit headBytesMax then keeps the receive from refreshing every group's cached time. GetQueue must still report the oldest send time.
func TestOldestSendTimeIsCorrectIfGroupsStartWithLargeMessages(t *testing.T) {
	t.Parallel()
	const groups = 40
	n := newNamespace(t, nil)
	for i := range groups {
		n.send(of(strconv.Itoa(i), "small")...)
	}
	oldest := n.Time + 1
	// Send in reverse order, so that the oldest message is in the group that the receive updates last.
	for i := groups - 1; i >= 0; i-- {
		n.Time++
		n.send(of(strconv.Itoa(i), strings.Repeat("x", 256<<10))...)
	}
	n.receive("q", groups)
	require.EqualValues(t, oldest, n.described().GetQueue().GetOldestAt().AsTime().UnixMilli())
}
