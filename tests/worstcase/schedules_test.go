package worstcase_test

import (
	"time"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func scheduleCases() []worstCase {
	return []worstCase{
		{
			name: "catching up with large messages", n: 10, full: 100,
			bounds: bounds{"schedule timer: due": slice},
			run: func(s *shard, n int) {
				put := cron(0, "0 * * * *")
				put.Schedule.Body, put.Schedule.CatchUp, put.Schedule.Overlap = make([]byte, 256<<10), new(uint32(100)), flotillav1.Overlap_OVERLAP_ALLOW
				s.do(put)
				s.measure()
				s.pass(time.Duration(n) * time.Hour)
				s.requireReady("q", n)
			},
		},
		{
			name: "missed runs after a change of the UTC offset", n: 1000, full: 1_000_000,
			bounds: bounds{"schedule timer: due": slice},
			run: func(s *shard, n int) {
				put := cron(0, "* * 0-22 * * *")
				put.Schedule.Offsets = []*flotillav1.ZoneOffset{{}, {From: int64(s.timeMS / 1000), Offset: 3600}}
				s.do(put)
				s.measure()
				s.pass(time.Duration(n) * time.Second)
			},
		},
		{
			name: "new time zone rules", n: 40, full: 1000,
			bounds: bounds{"UpdateZone": slice},
			run: func(s *shard, n int) {
				put := cron(0, "0 0 29 2 */7")
				put.Schedule.Zone, put.Schedule.Offsets, put.Schedule.Body = "UTC", []*flotillav1.ZoneOffset{{}}, make([]byte, 256<<10)
				s.do(put)
				update := &internalv1.UpdateZone{Name: name(0), Zone: "UTC"}
				for i := range n {
					update.Offsets = append(update.Offsets, &flotillav1.ZoneOffset{From: int64(s.timeMS/1000) + int64(i)*86400, Offset: int32(i%2) * 3600})
				}
				s.measure()
				s.do(update)
			},
		},
		{
			name: "replacing schedules that are far behind", n: 1, full: 128,
			bounds: bounds{"Txn": request, "PutSchedule": largeSlice, "PauseSchedule": largeSlice},
			run: func(s *shard, n int) {
				put := func(i int) proto.Message { return cron(i, "* * * * 1 *") }
				s.do(txn(n, put))
				s.advance(300 * 24 * time.Hour)
				s.measure()
				s.do(&flotillav1.PauseScheduleRequest{Name: name(0)}, cron(0, "* * * * 2 *"))
				s.largest(n, put)
				s.do(txn(n, func(i int) proto.Message { return &flotillav1.DeleteScheduleRequest{Name: name(i)} }))
			},
		},
		{
			name: "unfinished manual runs", n: 50, full: 10_000,
			bounds: bounds{
				"RunSchedule": 4 * few, "schedule timer: run ended": 4 * few, "GetSchedule": 4 * few, "ListRuns": 4 * few,
				"DeleteSchedule": 4 * few,
			},
			run: func(s *shard, n int) {
				s.do(cron(0, "0 * * * *"))
				s.measure()
				for range n {
					s.do(&flotillav1.RunScheduleRequest{Name: name(0)})
				}
				s.do(&flotillav1.GetScheduleRequest{Name: name(0)}, &flotillav1.ListRunsRequest{Name: name(0)}, &flotillav1.PurgeQueueRequest{Queue: "q"})
				s.pass(0)
				s.do(&flotillav1.DeleteScheduleRequest{Name: name(0)})
			},
		},
		{
			name: "large schedules after the clock is set back", n: 6, full: 2000,
			bounds: bounds{"schedule timer: clock set back": slice, "ListSchedules": background},
			run: func(s *shard, n int) {
				const aheadMS = 50 * 365 * 24 * 3600 * 1000 // skips a due time, so the schedules must be corrected when the clock is set back
				s.timeMS += aheadMS
				for i := range n {
					put := cron(i, "0 0 29 2 */7")
					put.Schedule.Body = make([]byte, 256<<10)
					s.do(put)
				}
				s.measure()
				s.do(&flotillav1.ListSchedulesRequest{})
				s.timeMS -= aheadMS
				for range n {
					s.pass(time.Second)
				}
			},
		},
		{
			name: "large schedules that move", n: 6, full: 2000,
			bounds: bounds{"MoveNamespace": background},
			run: func(s *shard, n int) {
				for i := range n {
					put := cron(i, "0 0 29 2 */7")
					put.Schedule.Body = make([]byte, 256<<10)
					s.do(put)
				}
				s.measure()
				s.move()
			},
		},
	}
}

func cron(i int, line string) *flotillav1.PutScheduleRequest {
	return &flotillav1.PutScheduleRequest{Schedule: &flotillav1.Schedule{Name: name(i), Queue: "q", When: &flotillav1.Schedule_Cron{Cron: line}}}
}
