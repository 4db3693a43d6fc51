package worstcase_test

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/procedure"
)

func queueTimerCases() []worstCase {
	return []worstCase{
		{
			name: "messages with one due time", n: 1500, full: 1_000_000, failsBefore: true,
			bounds: bounds{"queue timer: delay": slice},
			run: func(s *shard, n int) {
				at := procedure.Time(s.timeMS + 1000)
				s.send(n, func(int) *flotillav1.NewMessage { return &flotillav1.NewMessage{Body: make([]byte, 200), At: at} })
				s.measure()
				s.pass(time.Second)
				s.requireReady("q", n)
			},
		},
		{
			name: "large messages with one due time", n: 2, full: 1000, failsBefore: true,
			bounds: bounds{"queue timer: delay": largeSlice},
			run: func(s *shard, n int) {
				at := procedure.Time(s.timeMS + 1000)
				s.send(n, func(int) *flotillav1.NewMessage { return &flotillav1.NewMessage{Body: make([]byte, large), At: at} })
				s.measure()
				s.pass(time.Second)
				s.requireReady("q", n)
			},
		},
		{
			name: "release that lags behind its fallback timers", n: 500, full: 1_000_000,
			bounds: bounds{"queue timer: delay fallback": slice},
			run: func(s *shard, n int) {
				s.setQueue(&flotillav1.QueueSettings{Fifo: true, Delay: durationpb.New(time.Second)})
				s.send(n, grouped)
				s.measure()
				s.pass(time.Minute)
				s.requireReady("q", n)
			},
		},
		{
			name: "delays after the clock is set back", n: 300, full: 200_000,
			bounds: bounds{"queue timer: delay fallback": few},
			run: func(s *shard, n int) {
				s.setQueue(&flotillav1.QueueSettings{Delay: durationpb.New(time.Second)})
				s.send(n, plain(200))
				s.measure()
				s.clockMS += 60_000
				s.requireReady("q", n)
				s.pass(time.Minute)
			},
		},
		{
			name: "delays and deliveries from level 8", n: 300, full: 200_000,
			bounds: bounds{"queue timer: shard clock delay": slice, "queue timer: recount": slice},
			run: func(s *shard, n int) {
				s.startAt(8)
				s.send(n, grouped)
				s.receive(n, 0)
				s.setQueue(&flotillav1.QueueSettings{Delay: durationpb.New(time.Second)})
				s.send(n, plain(200))
				s.measure()
				for range n / 100 {
					s.pass(time.Second)
				}
				s.requireReady("q", n)
			},
		},
		{
			name: "purge", n: 1500, full: 1_000_000, failsBefore: true,
			bounds: bounds{"PurgeQueue": few, "queue timer: purge": slice},
			run: func(s *shard, n int) {
				s.send(n, plain(200))
				s.measure()
				s.do(&flotillav1.PurgeQueueRequest{Queue: "q"})
			},
		},
		{
			name: "purge of large messages", n: 2, full: 1000,
			bounds: bounds{"queue timer: purge": largeSlice},
			run: func(s *shard, n int) {
				s.send(n, plain(large))
				s.measure()
				s.do(&flotillav1.PurgeQueueRequest{Queue: "q"})
			},
		},
		{
			name: "retention", n: 700, full: 1_000_000,
			bounds: bounds{"queue timer: retention": slice},
			run: func(s *shard, n int) {
				s.setQueue(&flotillav1.QueueSettings{Retention: durationpb.New(time.Minute)})
				s.send(n, plain(200))
				s.measure()
				s.pass(time.Minute)
				s.requireReady("q", 0)
			},
		},
		{
			name: "retention of large messages", n: 2, full: 1000,
			bounds: bounds{"queue timer: retention": largeSlice},
			run: func(s *shard, n int) {
				s.setQueue(&flotillav1.QueueSettings{Retention: durationpb.New(time.Minute)})
				s.send(n, plain(large))
				s.measure()
				s.pass(time.Minute)
				s.requireReady("q", 0)
			},
		},
		{
			name: "visibility timeouts that dead-letter", n: 100, full: 100_000,
			bounds: bounds{"queue timer: visibility": slice},
			run: func(s *shard, n int) {
				s.setQueue(&flotillav1.QueueSettings{DeliveriesMax: 1, DeadLetterQueue: "dead", GroupInFlightMax: 1})
				s.send(n, func(i int) *flotillav1.NewMessage {
					return &flotillav1.NewMessage{Group: padded(i, 128), Priority: uint32(i % 10), Attributes: pairs(32, 8)}
				})
				s.receive(n, 0)
				s.measure()
				s.pass(time.Hour)
				s.requireReady("dead", n)
			},
		},
		{
			name: "lease with messages", n: 1500, full: 1_000_000, failsBefore: true,
			bounds: bounds{"RevokeLease": inline + 4*machine.LeaseKeysMax, "queue lease": inline, "queue timer: orphans": slice},
			run: func(s *shard, n int) {
				s.send(n, plain(200))
				s.receive(n, s.lease())
				s.measure()
				s.do(&flotillav1.RevokeLeaseRequest{Id: 1})
				s.requireReady("q", n)
			},
		},
		{
			name: "lease with large messages", n: 2, full: 1000,
			bounds: bounds{"RevokeLease": inline + 4*machine.LeaseKeysMax, "queue lease": inline, "queue timer: orphans": largeSlice},
			run: func(s *shard, n int) {
				s.send(n, plain(large))
				s.receive(n, s.lease())
				s.measure()
				s.do(&flotillav1.RevokeLeaseRequest{Id: 1})
				s.requireReady("q", n)
			},
		},
		{
			name: "lease with a last message for many queues", n: 100, full: 10_000,
			bounds: bounds{"RevokeLease": inline + 7*machine.LeaseKeysMax, "queue lease": inline, "queue timer: orphans": slice},
			run: func(s *shard, n int) {
				messages := []*flotillav1.NewMessage{{Body: make([]byte, 2<<10), AfterLease: s.lease()}}
				for i := range n {
					s.do(&flotillav1.SendMessagesRequest{Queue: name(i), Messages: messages})
				}
				s.measure()
				s.do(&flotillav1.RevokeLeaseRequest{Id: 1})
				s.requireReady(name(n-1), 1)
			},
		},
		{
			name: "deduplication IDs", n: 500, full: 500_000,
			bounds: bounds{"queue timer: deduplication": slice},
			run: func(s *shard, n int) {
				message := func(i int) *flotillav1.NewMessage { return &flotillav1.NewMessage{DedupId: name(i)} }
				s.send(n, message)
				s.advance(time.Hour)
				s.send(n/2, message)
				s.measure()
				s.pass(0)
				s.pass(time.Hour)
			},
		},
		{
			name: "idle queues", n: 200, full: 100_000,
			bounds: bounds{"queue timer: idle": few, "ListQueues": slice},
			run: func(s *shard, n int) {
				for i := range n {
					s.do(&flotillav1.SetQueueRequest{Queue: name(i)})
				}
				s.measure()
				s.do(&flotillav1.ListQueuesRequest{})
				s.pass(time.Hour)
			},
		},
		{
			name: "retry delays of FIFO groups", n: 200, full: 200_000,
			bounds: bounds{"queue timer: retry delay": few},
			run: func(s *shard, n int) {
				s.setQueue(&flotillav1.QueueSettings{Fifo: true})
				s.send(n, grouped)
				for receipts := range slices.Chunk(s.receive(n, 0), 1000) {
					s.do(&flotillav1.NackMessagesRequest{Queue: "q", Receipts: receipts, Delay: durationpb.New(time.Second)})
				}
				s.measure()
				s.pass(time.Second)
			},
		},
		{
			name: "groups from level 12", n: 400, full: 400_000,
			bounds: bounds{"queue timer: group index": slice},
			run: func(s *shard, n int) {
				s.startAt(12)
				s.send(n, func(i int) *flotillav1.NewMessage { return grouped(i / 2) })
				s.measure()
				s.do(&flotillav1.PauseQueueRequest{Queue: "q"})
			},
		},
		{
			name: "limits on many groups", n: 200, full: 200_000,
			bounds: bounds{
				"SetQueue": few, "queue timer: rate": few, "queue timer: group rate": few, "queue timer: group limits": slice,
				"ReceiveMessages": inline,
			},
			run: func(s *shard, n int) {
				s.send(n, grouped)
				s.measure()
				s.setQueue(&flotillav1.QueueSettings{GroupDeliveriesPerSecond: 1, DeliveriesPerSecond: 100})
				s.receive(100, 0)
				s.pass(time.Second)
			},
		},
	}
}
