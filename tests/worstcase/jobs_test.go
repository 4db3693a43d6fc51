package worstcase_test

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/shards/work"
)

func jobCases() []worstCase {
	return []worstCase{
		jobLookupCase(),
		{
			name: "jobs with the largest results", n: 250, full: 20_000, // at size 10*n, the queue exceeds its limit on finished jobs
			bounds: bounds{"AckMessages": work.EntryUnits, "queue timer: finished jobs": slice, "ListJobs": inline},
			run: func(s *shard, n int) {
				s.trackJobs()
				s.send(n, plain(0))
				receipts, results := s.receive(n, 0), list(50, func(int) []byte { return make([]byte, queue.ResultBytesMax) })
				s.measure()
				for i := 0; i < n; i += len(results) {
					s.do(&flotillav1.AckMessagesRequest{Queue: "q", Receipts: receipts[i:][:len(results)], Results: results})
				}
				s.do(&flotillav1.ListJobsRequest{Queue: "q", State: flotillav1.JobState_JOB_STATE_DONE})
				s.pass(time.Hour)
			},
		},
		{
			name: "purge of jobs", n: 300, full: 300_000,
			bounds: bounds{"queue timer: purge": slice},
			run: func(s *shard, n int) {
				s.trackJobs()
				s.send(n, plain(200))
				s.measure()
				s.do(&flotillav1.PurgeQueueRequest{Queue: "q"})
				s.pass(time.Second)
			},
		},
	}
}

func jobLookupCase() worstCase {
	return worstCase{
		name: "one job among many", n: 100, full: 1_000_000,
		bounds: bounds{"GetJob": few, "GetMessage": few, "CancelMessage": 2 * few, "SendMessages": 2 * few},
		run: func(s *shard, n int) {
			s.trackJobs()
			s.send(n, plain(200))
			running := call[*flotillav1.ReceiveMessagesResponse](s, &flotillav1.ReceiveMessagesRequest{Queue: "q"}).GetMessages()[0]
			s.measure()
			last := &flotillav1.SendMessagesRequest{Queue: "q", Messages: []*flotillav1.NewMessage{
				{UniqueKey: "k", UniqueUntil: flotillav1.UniqueUntil_UNIQUE_UNTIL_BEGUN, Replace: true},
			}}
			s.do(last)
			id := call[*flotillav1.SendMessagesResponse](s, last).GetResults()[0].GetId()
			s.do(&flotillav1.GetJobRequest{Queue: "q", Id: id}, &flotillav1.GetMessageRequest{Queue: "q", Id: id})
			s.do(&flotillav1.CancelMessageRequest{Queue: "q", Id: running.GetId(), Running: true}, &flotillav1.GetJobRequest{Queue: "q", Id: running.GetId()})
		},
	}
}

func (s *shard) trackJobs() {
	s.do(&flotillav1.SetQueueRequest{Queue: "q", Settings: &flotillav1.QueueSettings{JobRetention: durationpb.New(time.Minute)}, HandleKey: []byte("key")})
}
