package schedule

import (
	"cmp"
	"time"

	"google.golang.org/grpc/codes"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

const (
	nameBytesMax = 256
	cronBytesMax = 1024
	listMax      = 100
	nextMax      = 100
	catchUpMax   = 100
	everyMin     = time.Second
	everyMax     = 365 * 24 * time.Hour
	jitterMax    = time.Hour
	offsetsMax   = 1000
)

// ErrNotFound means that there is no schedule with this name.
var ErrNotFound = refusal.ByState(refusal.Error{
	Reason: flotillav1.Reason_REASON_SCHEDULE_NOT_FOUND, Code: codes.NotFound,
	Message: "there is no schedule with this name", Advice: "see `flotilla schedule list`",
})

// ErrQueueDenied means that viewing or running a schedule requires permission to send to its queue.
var ErrQueueDenied = refusal.ByState(refusal.Error{
	Reason: flotillav1.Reason_REASON_PERMISSION_DENIED, Code: codes.PermissionDenied,
	Message: `the credential lacks the permission "queue-send" for the queue of the schedule`, Advice: "use another key",
})

// checkQueue returns ErrQueueDenied unless the caller may send to the schedule's queue.
func checkQueue(caller procedure.Env, s *flotillav1.Schedule) error {
	if !caller.MaySend(s.GetQueue()) {
		return ErrQueueDenied
	}
	return nil
}

func checkNamed[R named](req R) error {
	return cmp.Or(procedure.Require(req.GetName() != "", "name", "must be set"), procedure.CheckName("name", req.GetName(), nameBytesMax))
}

func checkPut(req *flotillav1.PutScheduleRequest) error {
	s := req.GetSchedule()
	err := cmp.Or(
		mvcc.InField("schedule", checkNamed(s)),
		procedure.Require(s.GetWhen() != nil, "schedule", "must set cron, every or at"),
		procedure.Require(len(s.GetCron()) <= cronBytesMax, "schedule.cron", "must be at most %d bytes", cronBytesMax),
		procedure.CheckDuration("schedule.every", s.GetEvery(), everyMin, everyMax),
		procedure.Require(s.GetAt() == nil || s.GetAt().CheckValid() == nil, "schedule.at", "must be a moment"),
		procedure.Require(s.GetEndsAt() == nil || s.GetEndsAt().CheckValid() == nil, "schedule.ends_at", "must be a moment"),
		procedure.Require(s.GetZone() == "" || s.GetCron() != "", "schedule.zone", "applies only to cron schedules"),
		procedure.Require((s.GetZone() == "" || len(s.GetOffsets()) > 0) && len(s.GetOffsets()) <= offsetsMax, "schedule.zone", "is not a known time zone"),
		procedure.Require(s.GetCatchUp() <= catchUpMax, "schedule.catch_up", "must be 0 to %d", catchUpMax),
		procedure.Require(s.GetCatchUp() <= 1 || s.GetOverlap() == flotillav1.Overlap_OVERLAP_ALLOW,
			"schedule.catch_up", "above 1 starts concurrent runs, so overlap must be allowed"),
		procedure.CheckDuration("schedule.jitter", s.GetJitter(), 0, jitterMax),
		procedure.Require(flotillav1.Overlap_name[int32(s.GetOverlap())] != "", "schedule.overlap", "has the unknown value %d", s.GetOverlap()),
	)
	if err != nil {
		return err
	}
	if _, err := timesOf(stateOf(s)); err != nil {
		return err
	}
	return mvcc.InField("schedule", queue.CheckMessage(s.GetQueue(), (&schedule{name: s.GetName(), ScheduleState: stateOf(s)}).message(0)))
}

func checkGet(req *flotillav1.GetScheduleRequest) error {
	return cmp.Or(procedure.Require(req.GetNext() <= nextMax, "next", "must be 1 to %d, or 0 for 5", nextMax), checkNamed(req))
}

func checkList(req *flotillav1.ListSchedulesRequest) error {
	return procedure.CheckPage(req, listMax, nameBytesMax)
}
