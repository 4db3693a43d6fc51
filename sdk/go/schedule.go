package flotilla

import (
	"context"
	"fmt"
	"iter"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Schedules is the schedules of one namespace, which send messages to queues when they are due.
type Schedules struct {
	client    *Client
	namespace string
}

// Overlap is what happens to a run while the one before is going on.
type Overlap = flotillav1.Overlap

// What can happen to it.
const (
	// OverlapSkip leaves it out: the default.
	OverlapSkip = flotillav1.Overlap_OVERLAP_SKIP
	// OverlapQueueOne sends the first such run once the one before has ended.
	OverlapQueueOne = flotillav1.Overlap_OVERLAP_QUEUE_ONE
	// OverlapAllow sends it all the same.
	OverlapAllow = flotillav1.Overlap_OVERLAP_ALLOW
)

// Schedule is when to send what. One of Cron, Every and At says when.
type Schedule struct {
	// Name is its name.
	Name string
	// Cron is a cron line such as "30 2 * * *", by the clocks of Zone, such as "Europe/Berlin".
	// Default UTC.
	Cron, Zone string
	// Every is the interval between runs, counted from when the schedule was made.
	Every time.Duration
	// At is once.
	At time.Time
	// Queue gets a message with this Body, Attributes, Group and Priority.
	Queue      string
	Body       []byte
	Attributes map[string]string
	Group      string
	Priority   int
	// Overlap is what happens to a run while the one before is going on: until its message was
	// acknowledged. Default OverlapSkip.
	Overlap Overlap
	// CatchUp is how many runs are made up for that were missed, the newest ones: nil is one.
	CatchUp *int
	// Jitter delays each run by a part of this, up to all of it.
	Jitter time.Duration
	// EndsAt is after when there are none.
	EndsAt time.Time
	// Paused has it pause.
	Paused bool
}

func (s *Schedule) proto() *flotillav1.Schedule {
	p := &flotillav1.Schedule{
		Name: s.Name, Zone: s.Zone, Queue: s.Queue, Body: s.Body, Attributes: s.Attributes, Group: s.Group,
		Priority: uint32(s.Priority), Overlap: s.Overlap, Paused: s.Paused,
	}
	switch {
	case s.Cron != "":
		p.When = &flotillav1.Schedule_Cron{Cron: s.Cron}
	case s.Every != 0:
		p.When = &flotillav1.Schedule_Every{Every: durationpb.New(s.Every)}
	case !s.At.IsZero():
		p.When = &flotillav1.Schedule_At{At: timestamppb.New(s.At)}
	}
	if s.CatchUp != nil {
		p.CatchUp = new(uint32(*s.CatchUp))
	}
	if s.Jitter != 0 {
		p.Jitter = durationpb.New(s.Jitter)
	}
	if !s.EndsAt.IsZero() {
		p.EndsAt = timestamppb.New(s.EndsAt)
	}
	return p
}

func scheduleOf(p *flotillav1.Schedule) Schedule {
	s := Schedule{
		Name: p.GetName(), Cron: p.GetCron(), Zone: p.GetZone(), Every: p.GetEvery().AsDuration(), Queue: p.GetQueue(), Body: p.GetBody(),
		Attributes: p.GetAttributes(), Group: p.GetGroup(), Priority: int(p.GetPriority()), Overlap: p.GetOverlap(),
		Jitter: p.GetJitter().AsDuration(), Paused: p.GetPaused(),
	}
	if p.GetAt() != nil {
		s.At = p.GetAt().AsTime()
	}
	if p.GetEndsAt() != nil {
		s.EndsAt = p.GetEndsAt().AsTime()
	}
	if p.CatchUp != nil {
		s.CatchUp = new(int(p.GetCatchUp()))
	}
	return s
}

// Put makes a schedule, or changes one, and returns when it is due next: the zero time if that never is
// again. That is no error for a schedule that is there and is put again, as deployments do; a new one is
// refused.
//
//	next, err := ns.Schedules.Put(ctx, flotilla.Schedule{
//		Name: "nightly", Cron: "30 2 * * *", Zone: "Europe/Berlin", Queue: "reports", Body: []byte("all"),
//	})
func (s *Schedules) Put(ctx context.Context, schedule Schedule) (next time.Time, err error) {
	if err := schedule.check(); err != nil {
		return time.Time{}, err
	}
	req := &flotillav1.PutScheduleRequest{Namespace: s.namespace, RequestId: s.client.ids.next(), Schedule: schedule.proto()}
	response, err := tryAgain(ctx, s.client, req, s.client.schedules.PutSchedule)
	if err != nil {
		return time.Time{}, err
	}
	if response.GetNextAt() == nil {
		return time.Time{}, nil
	}
	return response.GetNextAt().AsTime(), nil
}

// check refuses what the request could not say.
func (s *Schedule) check() error {
	said := 0
	for _, set := range []bool{s.Cron != "", s.Every != 0, !s.At.IsZero()} {
		if set {
			said++
		}
	}
	if said > 1 {
		return invalid("schedule", "is due by one of Cron, Every and At: leave the others out")
	}
	return nil
}

// ScheduleInfo is a schedule, and when it is due next.
type ScheduleInfo struct {
	Schedule
	Next []time.Time
	// Skipping is the newest ledger entry while runs are being skipped, for example because an earlier message is still
	// unacknowledged. Otherwise it is nil.
	Skipping *ScheduleRun
}

func scheduleInfo(p *flotillav1.GetScheduleResponse) *ScheduleInfo {
	info := &ScheduleInfo{Schedule: scheduleOf(p.GetSchedule())}
	for _, at := range p.GetNext() {
		info.Next = append(info.Next, at.AsTime())
	}
	if p.GetSkipping() != nil {
		info.Skipping = new(scheduleRun(p.GetSkipping()))
	}
	return info
}

// Get returns a schedule with its next runs: up to next of them, which may be 100. It returns
// ErrScheduleNotFound if there is none.
func (s *Schedules) Get(ctx context.Context, name string, next int) (*ScheduleInfo, error) {
	req := &flotillav1.GetScheduleRequest{Namespace: s.namespace, Name: name, Next: uint32(next)}
	response, err := readAgain(ctx, s.client, req, s.client.schedules.GetSchedule)
	if err != nil {
		return nil, err
	}
	if response.GetSchedule() == nil {
		return nil, &Error{Code: connect.CodeNotFound, Reason: flotillav1.Reason_REASON_SCHEDULE_NOT_FOUND, Message: fmt.Sprintf("there is no schedule %q", name)}
	}
	return scheduleInfo(response), nil
}

// List visits the schedules whose names begin with a prefix, each with its next run. Of one whose queue the
// credential may not send to it tells only Name and Paused. An error is the last thing that it yields.
func (s *Schedules) List(ctx context.Context, prefix string) iter.Seq2[*ScheduleInfo, error] {
	return list(func(after *flotillav1.GetScheduleResponse) (*flotillav1.ListSchedulesResponse, error) {
		req := &flotillav1.ListSchedulesRequest{Namespace: s.namespace, Prefix: prefix, After: after.GetSchedule().GetName()}
		return readAgain(ctx, s.client, req, s.client.schedules.ListSchedules)
	}, (*flotillav1.ListSchedulesResponse).GetSchedules, scheduleInfo)
}

// ScheduleRun is an entry of a schedule's ledger: a run, or times that were left out.
type ScheduleRun struct {
	// DueAt is when it was due, or the first of those that were left out.
	DueAt time.Time
	// MessageID is the message that was sent at SentAt; Manual if somebody asked for it. Going says
	// that it was not acknowledged yet.
	MessageID     uint64
	SentAt        time.Time
	Manual, Going bool
	// Skipped is why Count times up to LastDueAt were left out; "" for a run.
	Skipped   string
	LastDueAt time.Time
	Count     int
}

// Runs tells the newest 100 entries of a schedule's ledger, the newest first.
func (s *Schedules) Runs(ctx context.Context, name string) ([]ScheduleRun, error) {
	response, err := readAgain(ctx, s.client, &flotillav1.ListRunsRequest{Namespace: s.namespace, Name: name}, s.client.schedules.ListRuns)
	runs := make([]ScheduleRun, len(response.GetRuns()))
	for i, r := range response.GetRuns() {
		runs[i] = scheduleRun(r)
	}
	return runs, err
}

func scheduleRun(r *flotillav1.ScheduleRun) ScheduleRun {
	run := ScheduleRun{
		DueAt: r.GetDueAt().AsTime(), MessageID: r.GetMessageId(), Manual: r.GetManual(), Going: r.GetGoing(), Skipped: r.GetSkipped(), Count: int(r.GetCount()),
	}
	if r.GetSkipped() == "" {
		run.SentAt = r.GetSentAt().AsTime()
	} else {
		run.LastDueAt = r.GetLastDueAt().AsTime()
	}
	return run
}

// Pause has a schedule pause.
func (s *Schedules) Pause(ctx context.Context, name string) error { return s.pause(ctx, name, false) }

// Resume has it go on. Of the runs that were missed the newest are made up for, as CatchUp says.
func (s *Schedules) Resume(ctx context.Context, name string) error { return s.pause(ctx, name, true) }

func (s *Schedules) pause(ctx context.Context, name string, resume bool) error {
	req := &flotillav1.PauseScheduleRequest{Namespace: s.namespace, RequestId: s.client.ids.next(), Name: name, Resume: resume}
	_, err := tryAgain(ctx, s.client, req, s.client.schedules.PauseSchedule)
	return err
}

// Run sends the message of a schedule now, and returns its number.
func (s *Schedules) Run(ctx context.Context, name string) (uint64, error) {
	req := &flotillav1.RunScheduleRequest{Namespace: s.namespace, RequestId: s.client.ids.next(), Name: name}
	response, err := tryAgain(ctx, s.client, req, s.client.schedules.RunSchedule)
	return response.GetMessageId(), err
}

// Delete removes a schedule. It is false if there was none.
func (s *Schedules) Delete(ctx context.Context, name string) (bool, error) {
	req := &flotillav1.DeleteScheduleRequest{Namespace: s.namespace, RequestId: s.client.ids.next(), Name: name}
	response, err := tryAgain(ctx, s.client, req, s.client.schedules.DeleteSchedule)
	return response.GetDeleted(), err
}
