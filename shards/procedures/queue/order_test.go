package queue_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	"pgregory.net/rapid"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/work"
)

// A FIFO group's message is never delivered before all earlier messages are acknowledged or dead-lettered. That holds even if the
// leader's wall clock jumps forward or back.
func TestFIFOOrderSurvivesClockChanges(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(r *rapid.T) {
		settings := &flotillav1.QueueSettings{
			Fifo: true, Visibility: durationpb.New(2 * time.Second),
			Delay: durationpb.New(time.Duration(rapid.SampledFrom([]int{0, 3}).Draw(r, "delay")) * time.Second),
		}
		if rapid.Bool().Draw(r, "dead letters") {
			settings.DeliveriesMax, settings.DeadLetterQueue = 3, "dead"
		}
		n := newNamespace(r, settings)
		n.Overhead = rapid.SampledFrom([]int{0, work.EntryUnits}).Draw(r, "overhead")
		n.Time = 10_000_000
		line := make(map[string][]uint64) // the unfinished messages of each group
		var held []*flotillav1.Message
		over := func(m *flotillav1.Message) {
			require.Contains(r, line[m.GetGroup()], m.GetId(), "the message was already finished")
			line[m.GetGroup()] = without(line[m.GetGroup()], m.GetId())
		}
		bury := func() {
			for _, m := range n.receive("dead", 100) {
				over(m)
				do[*flotillav1.AckMessagesResponse](n, &flotillav1.AckMessagesRequest{Queue: "dead", Receipts: receipts(m)})
			}
		}
		receive := func(limit uint32) []*flotillav1.Message {
			got := n.receive("q", limit)
			bury()
			for _, m := range got {
				require.Equal(r, line[m.GetGroup()][0], m.GetId(), "the message overtook another in its group")
			}
			return got
		}
		pass := func(r *rapid.T) { n.Pass(r, uint64(rapid.IntRange(0, 5000).Draw(r, "ms"))) }
		r.Repeat(map[string]func(*rapid.T){
			"send": func(r *rapid.T) {
				group := rapid.SampledFrom([]string{"a", "b"}).Draw(r, "group")
				line[group] = append(line[group], n.send(&flotillav1.NewMessage{Group: group})[0].GetId())
			},
			"receive": func(r *rapid.T) { held = append(held, receive(uint32(rapid.IntRange(1, 4).Draw(r, "limit")))...) },
			"settle": func(r *rapid.T) {
				if len(held) == 0 {
					return
				}
				m := rapid.SampledFrom(held).Draw(r, "message")
				switch rapid.SampledFrom([]string{"ack", "nack", "extend"}).Draw(r, "how") {
				case "ack":
					if n.ack(m) == 0 {
						over(m)
					}
				case "nack":
					do[*flotillav1.NackMessagesResponse](n, &flotillav1.NackMessagesRequest{
						Queue: "q", Receipts: receipts(m), Delay: durationpb.New(time.Duration(rapid.IntRange(0, 3).Draw(r, "delay")) * time.Second),
					})
				case "extend":
					do[*flotillav1.ExtendMessagesResponse](n, &flotillav1.ExtendMessagesRequest{Queue: "q", Receipts: receipts(m)})
				}
			},
			"pass":  pass,
			"pass2": pass, // listed twice, so that it is chosen more often
			"set the calendar": func(r *rapid.T) {
				n.Time = uint64(int64(n.Time) + int64(rapid.IntRange(-1_200_000, 1_200_000).Draw(r, "by")))
				n.pass(0)
			},
			"": func(*rapid.T) { bury() },
		})
		for range 100 * (1 + len(line["a"]) + len(line["b"])) { // every message is delivered eventually, whatever the wall clock says
			if len(line["a"])+len(line["b"]) == 0 {
				return
			}
			n.pass(2 * time.Second)
			for _, m := range receive(100) {
				require.Zero(r, n.ack(m))
				over(m)
			}
		}
		require.Empty(r, append(line["a"], line["b"]...), "some messages were never delivered")
	})
}

func without(all []uint64, one uint64) []uint64 {
	var rest []uint64
	for _, id := range all {
		if id != one {
			rest = append(rest, id)
		}
	}
	return rest
}
