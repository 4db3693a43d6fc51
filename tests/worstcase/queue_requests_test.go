package worstcase_test

import (
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/work"
)

func queueRequestCases() []worstCase {
	return []worstCase{
		{
			name: "requests on a long queue", n: 300, full: 1_000_000,
			bounds: bounds{
				"SendMessages": few, "ReceiveMessages": few, "NackMessages": few, "ResumeGroup": few, "AwaitMessages": few,
				"CancelMessage": few, "RescheduleMessage": few, "RedriveMessage": few, "GetQueue": slice,
				"PeekMessages": slice, "GetMessage": scan,
			},
			run: func(s *shard, n int) {
				s.setQueue(&flotillav1.QueueSettings{Fifo: true, Stops: true, DeliveriesMax: 1, DeadLetterQueue: "dead"})
				s.send(n, grouped)
				s.measure()
				s.do(&flotillav1.NackMessagesRequest{Queue: "q", Receipts: s.receive(1, 0)}, &flotillav1.ResumeGroupRequest{Queue: "q", Group: name(0)})
				s.do(&flotillav1.GetQueueRequest{Queue: "q"}, &flotillav1.PeekMessagesRequest{Queue: "q", Limit: 100}, &flotillav1.AwaitMessagesRequest{Queue: "q"})
				last := &flotillav1.SendMessagesRequest{Queue: "q", Messages: []*flotillav1.NewMessage{grouped(n)}}
				id := call[*flotillav1.SendMessagesResponse](s, last).GetResults()[0].GetId()
				find := func(in string) []byte {
					return call[*flotillav1.GetMessageResponse](s, &flotillav1.GetMessageRequest{Queue: in, Id: id}).GetFoundAt()
				}
				s.do(&flotillav1.RedriveMessageRequest{Queue: "q", Id: id, FoundAt: find("q"), To: "other"})
				s.do(&flotillav1.RescheduleMessageRequest{Queue: "other", Id: id, FoundAt: find("other"), Delay: durationpb.New(time.Hour)})
				s.do(&flotillav1.CancelMessageRequest{Queue: "other", Id: id, FoundAt: find("other")})
			},
		},
		{
			name: "transaction full of sends", n: 1, full: 128,
			bounds: bounds{"Txn": request},
			run: func(s *shard, n int) {
				s.measure()
				for _, message := range []func(int) *flotillav1.NewMessage{
					plain(0), grouped, func(i int) *flotillav1.NewMessage {
						return &flotillav1.NewMessage{DedupId: name(i), Delay: durationpb.New(time.Hour)}
					},
				} {
					s.namespace++
					s.largest(n, func(i int) proto.Message {
						return &flotillav1.SendMessagesRequest{Queue: name(i), Messages: list(1000, message)}
					})
				}
			},
		},
		{
			name: "transaction full of acknowledgments", n: 8, full: 1000,
			bounds: bounds{"Txn": request, "ExtendMessages": 4 * work.EntryUnits},
			run: func(s *shard, n int) {
				s.send(100*n, grouped)
				receipts := s.receive(100*n, 0)
				onePerDelivery := func(i int) []string { return list(n, func(delivery int) string { return receipts[100*delivery+i] }) }
				s.measure()
				s.do(&flotillav1.ExtendMessagesRequest{Queue: "q", Receipts: onePerDelivery(0)})
				s.largest(20, func(i int) proto.Message {
					return &flotillav1.AckMessagesRequest{Queue: "q", Receipts: onePerDelivery(i)}
				})
			},
		},
		{
			name: "transaction that acknowledges whole deliveries", n: 1, full: 128,
			bounds: bounds{"Txn": request},
			run: func(s *shard, n int) {
				s.send(1000*n, plain(200))
				receipts := s.receive(1000*n, 0)
				s.measure()
				s.largest(n, func(i int) proto.Message {
					return &flotillav1.AckMessagesRequest{Queue: "q", Receipts: receipts[1000*i:][:1000]}
				})
			},
		},
		{
			name: "acknowledging large messages", n: 5, full: 1000,
			bounds: bounds{"AckMessages": work.EntryUnits + inline, "queue timer: visibility": largeSlice},
			run: func(s *shard, n int) {
				s.send(n, plain(large))
				receipts := s.receive(n, 0)
				s.measure()
				s.do(&flotillav1.AckMessagesRequest{Queue: "q", Receipts: receipts})
				s.pass(time.Hour)
				s.requireReady("q", 0)
			},
		},
		{
			name: "nacking large messages", n: 1, full: 31,
			bounds: bounds{"NackMessages": request},
			run: func(s *shard, n int) {
				s.send(n, plain(large))
				receipts := s.receive(n, 0)
				s.measure()
				s.do(&flotillav1.NackMessagesRequest{Queue: "q", Receipts: receipts})
			},
		},
		{
			name: "receiving past expired messages", n: 2, full: 1000,
			bounds: bounds{"ReceiveMessages": inline},
			run: func(s *shard, n int) {
				s.setQueue(&flotillav1.QueueSettings{Retention: durationpb.New(time.Minute)})
				s.send(n, plain(large))
				s.advance(time.Minute)
				s.send(1, plain(200))
				s.measure()
				s.receive(1, 0)
			},
		},
		{
			name: "redrive", n: 300, full: 200_000,
			bounds: bounds{"RedriveMessages": work.EntryUnits + largeSlice},
			run: func(s *shard, n int) {
				s.send(n, grouped)
				s.measure()
				s.repeat(&flotillav1.RedriveMessagesRequest{Queue: "q", To: "other"})
				s.requireReady("other", n)
			},
		},
		{
			name: "redrive of one source among other messages", n: 300, full: 200_000,
			bounds: bounds{"RedriveMessages": work.EntryUnits + largeSlice},
			run: func(s *shard, n int) {
				s.send(n, grouped)
				s.measure()
				req := &flotillav1.RedriveMessagesRequest{Queue: "q", Source: "other"}
				for more := true; more; {
					page := call[*flotillav1.RedriveMessagesResponse](s, req)
					more, req.PageToken = page.GetMore(), page.GetNextPageToken()
				}
				s.requireReady("q", n)
			},
		},
		{
			name: "redrive of large messages without a source", n: 2, full: 1000,
			bounds: bounds{"RedriveMessages": work.EntryUnits + largeSlice},
			run: func(s *shard, n int) {
				s.send(n, plain(large))
				s.measure()
				_, err := s.try(&flotillav1.RedriveMessagesRequest{Queue: "q"})
				require.ErrorAs(s.tb, err, new(*mvcc.InvalidError))
			},
		},
		{
			name: "pauses of a long queue", n: 300, full: 1_000_000,
			bounds: bounds{"PauseQueue": few, "UnpauseQueue": few, "SetGroupLimits": few, "queue timer: group limits": slice},
			run: func(s *shard, n int) {
				s.setQueue(&flotillav1.QueueSettings{Retention: durationpb.New(time.Minute)})
				s.send(n, tenPerGroup)
				s.measure()
				s.do(&flotillav1.SetGroupLimitsRequest{Queue: "q", Group: name(1), InFlightMax: new(uint32(1)), DeliveriesPerSecond: new(1.0)})
				for _, group := range []*string{new(name(0)), nil} {
					s.do(&flotillav1.PauseQueueRequest{Queue: "q", Group: group})
				}
				s.pass(time.Hour)
				s.do(&flotillav1.UnpauseQueueRequest{Queue: "q"}, &flotillav1.UnpauseQueueRequest{Queue: "q", Group: new(name(0))})
				s.requireReady("q", n)
			},
		},
		{
			name: "list of groups with similar backlogs", n: 1500, full: 1_000_000,
			bounds: bounds{"ListGroups": 8 * slice},
			run: func(s *shard, n int) {
				s.send(n, tenPerGroup)
				s.measure()
				s.do(&flotillav1.ListGroupsRequest{Queue: "q", Limit: 100})
			},
		},
		{
			name: "many overrides", n: 150, full: 10_000,
			bounds: bounds{"ListGroups": slice, "PurgeQueue": few, "queue timer: purge": slice},
			run: func(s *shard, n int) {
				for i := range n {
					s.do(&flotillav1.PauseQueueRequest{Queue: "q", Group: new(name(i)), Reason: padded(i, 1024)})
				}
				s.measure()
				s.do(&flotillav1.ListGroupsRequest{Queue: "q", Limit: 100, Overridden: true}, &flotillav1.PurgeQueueRequest{Queue: "q", Remove: true})
			},
		},
		{
			name: "push target", n: 100, full: 100_000,
			bounds: bounds{"ChangePush": few, "ReadPush": few, "ListPush": few, "queue timer: push reminder": few, "SyncPush": inline},
			run: func(s *shard, n int) {
				s.send(n, func(i int) *flotillav1.NewMessage {
					return &flotillav1.NewMessage{Group: name(i), Body: make([]byte, 8<<10)}
				})
				s.measure()
				settings := &flotillav1.PushSettings{Concurrency: 500, RetryPeriod: durationpb.New(time.Hour)}
				s.do(&internalv1.ChangePushRequest{Queue: "q", Change: internalv1.PushChange_PUSH_CHANGE_SET, Record: &internalv1.PushTargetRecord{Settings: settings}})
				s.pass(time.Minute)
				req := &internalv1.SyncPushRequest{Queue: "q", Limit: 100, WeightMax: 1000}
				for _, m := range call[*internalv1.SyncPushResponse](s, req).GetMessages() {
					attempt := &flotillav1.PushAttempt{MessageId: m.GetId(), Attempt: 1, Outcome: flotillav1.PushOutcome_PUSH_OUTCOME_FAILED}
					req.Results = append(req.Results, &internalv1.PushResult{Receipt: m.GetReceipt(), Attempt: attempt})
				}
				s.do(req, &internalv1.ReadPushRequest{Queue: "q"}, &internalv1.ListPushRequest{})
			},
		},
	}
}

// The constant `large` is the maximum size of an SQS message.
const large = 1 << 20

func plain(size int) func(int) *flotillav1.NewMessage {
	m := &flotillav1.NewMessage{Body: make([]byte, size)}
	return func(int) *flotillav1.NewMessage { return m }
}

func grouped(i int) *flotillav1.NewMessage { return &flotillav1.NewMessage{Group: name(i)} }

// tenPerGroup gives each group one message of every priority.
func tenPerGroup(i int) *flotillav1.NewMessage {
	return &flotillav1.NewMessage{Group: name(i / 10), Priority: uint32(i % 10)}
}

func (s *shard) setQueue(settings *flotillav1.QueueSettings) {
	s.do(&flotillav1.SetQueueRequest{Queue: "q", Settings: settings})
}

func (s *shard) send(n int, message func(i int) *flotillav1.NewMessage) {
	size := proto.Size(message(0))
	batch := min(1000, 1+large/(1+size))
	for first := 0; first < n; first += batch {
		messages := list(min(batch, n-first), func(i int) *flotillav1.NewMessage { return message(first + i) })
		sent := call[*flotillav1.SendMessagesResponse](s, &flotillav1.SendMessagesRequest{Queue: "q", Messages: messages, Large: size >= large})
		require.Nil(s.tb, sent.GetResults()[0].GetError())
	}
}

// receive receives n messages with a visibility timeout of an hour.
func (s *shard) receive(n int, lease int64) (receipts []string) {
	for calls := 0; len(receipts) < n; calls++ {
		require.Less(s.tb, calls, n+1000, "the messages are not available")
		req := &flotillav1.ReceiveMessagesRequest{Queue: "q", Limit: uint32(min(100, n-len(receipts))), Lease: lease, Visibility: durationpb.New(time.Hour)}
		for _, m := range call[*flotillav1.ReceiveMessagesResponse](s, req).GetMessages() {
			receipts = append(receipts, m.GetReceipt())
		}
	}
	return receipts
}

// requireReady fires the due timers, and requires that the named queue then has n messages ready for delivery.
func (s *shard) requireReady(in string, n int) {
	s.tb.Helper()
	s.pass(0)
	req := &flotillav1.GetQueueRequest{Queue: in}
	response, _, err := s.read(machine.OpOf(req), req)
	require.NoError(s.tb, err)
	info, _ := response.(*flotillav1.GetQueueResponse)
	require.Equal(s.tb, uint64(n), info.GetQueue().GetReady())
}
