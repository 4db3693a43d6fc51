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

// Schedules manages a namespace's schedules, which send messages to queues at set times.
type Schedules struct {
	client    *Client
	namespace string
}

// Overlap is the policy for a run that is due while the previous run is active.
type Overlap = flotillav1.Overlap

// The overlap policies.
const (
	// OverlapSkip skips the new run. It is the default.
	OverlapSkip = flotillav1.Overlap_OVERLAP_SKIP
	// OverlapQueueOne defers at most one run until the previous run finishes.
	OverlapQueueOne = flotillav1.Overlap_OVERLAP_QUEUE_ONE
	// OverlapAllow lets runs overlap.
	OverlapAllow = flotillav1.Overlap_OVERLAP_ALLOW
)

// Schedule defines a message and when to send it. Set exactly one of Cron, Every and At.
type Schedule struct {
	// Name is the schedule's name.
	Name string
	// Cron is a cron expression, such as "30 2 * * *". Zone is its time zone, such as "Europe/Berlin", or UTC if
	// empty.
	Cron, Zone string
	// Every is a fixed interval, measured from the schedule's creation.
	Every time.Duration
	// At is the time of a one-off run.
	At time.Time
	// Queue gets a message with this Body, Attributes, Group and Priority.
	Queue      string
	Body       []byte
	Attributes map[string]string
	Group      string
	Priority   int
	// Overlap applies while the previous run's message is unacknowledged. It defaults to OverlapSkip.
	Overlap Overlap
	// CatchUp is how many of the most recent missed runs to send. It defaults to 1.
	CatchUp *int
	// Jitter is the maximum random delay for each run.
	Jitter time.Duration
	// EndsAt is an optional end time.
	EndsAt time.Time
	// Paused suspends the schedule. Putting it again with false does not resume it: use Resume.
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

// Put creates or updates a schedule and returns the time of its next run. A new schedule with no future runs is
// rejected. Saving an existing schedule that has finished succeeds, and returns the zero time.
//
//	next, err := ns.Schedules.Put(ctx, flotilla.Schedule{
//		Name: "nightly", Cron: "30 2 * * *", Zone: "Europe/Berlin", Queue: "reports", Body: []byte("all"),
//	})
func (s *Schedules) Put(ctx context.Context, schedule Schedule) (next time.Time, err error) {
	if err := schedule.check(); err != nil {
		return time.Time{}, err
	}
	req := &flotillav1.PutScheduleRequest{Namespace: s.namespace, RequestId: s.client.ids.next(), Schedule: schedule.proto()}
	response, err := callWithRetry(ctx, s.client, req, s.client.schedules.PutSchedule)
	if err != nil {
		return time.Time{}, err
	}
	if response.GetNextAt() == nil {
		return time.Time{}, nil
	}
	return response.GetNextAt().AsTime(), nil
}

// check rejects combinations that the request cannot represent.
func (s *Schedule) check() error {
	count := 0
	for _, set := range []bool{s.Cron != "", s.Every != 0, !s.At.IsZero()} {
		if set {
			count++
		}
	}
	if count > 1 {
		return invalid("schedule", "set only one of Cron, Every and At")
	}
	return nil
}

// ScheduleInfo contains a schedule and its upcoming runs.
type ScheduleInfo struct {
	Schedule
	Next []time.Time
	// Skipping is the newest history entry while runs are being skipped, for example because an earlier message is
	// still unacknowledged. Otherwise it is nil.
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

// Get returns a schedule with up to next upcoming runs (at most 100), or ErrScheduleNotFound.
func (s *Schedules) Get(ctx context.Context, name string, next int) (*ScheduleInfo, error) {
	req := &flotillav1.GetScheduleRequest{Namespace: s.namespace, Name: name, Next: uint32(next)}
	response, err := readWithRetry(ctx, s.client, req, s.client.schedules.GetSchedule)
	if err != nil {
		return nil, err
	}
	if response.GetSchedule() == nil {
		return nil, &Error{Code: connect.CodeNotFound, Reason: flotillav1.Reason_REASON_SCHEDULE_NOT_FOUND, Message: fmt.Sprintf("there is no schedule %q", name)}
	}
	return scheduleInfo(response), nil
}

// List iterates over the schedules with a name prefix, each with its next run. If the credential cannot send to
// a schedule's queue, only Name and Paused are set. Iteration stops after an error.
func (s *Schedules) List(ctx context.Context, prefix string) iter.Seq2[*ScheduleInfo, error] {
	return list(func(after *flotillav1.GetScheduleResponse) (*flotillav1.ListSchedulesResponse, error) {
		req := &flotillav1.ListSchedulesRequest{Namespace: s.namespace, Prefix: prefix, After: after.GetSchedule().GetName()}
		return readWithRetry(ctx, s.client, req, s.client.schedules.ListSchedules)
	}, (*flotillav1.ListSchedulesResponse).GetSchedules, scheduleInfo)
}

// ScheduleRun is an entry in a schedule's history: a run, or a range of skipped runs.
type ScheduleRun struct {
	// DueAt is the scheduled time of the run, or of the first skipped run.
	DueAt time.Time
	// MessageID identifies the message sent at SentAt. Manual is true if Run triggered it. Going is true until the
	// message is acknowledged.
	MessageID     uint64
	SentAt        time.Time
	Manual, Going bool
	// Skipped, if not empty, is the reason why Count runs up to LastDueAt were skipped.
	Skipped   string
	LastDueAt time.Time
	Count     int
}

// Runs returns the latest 100 entries of a schedule's history, newest first.
func (s *Schedules) Runs(ctx context.Context, name string) ([]ScheduleRun, error) {
	response, err := readWithRetry(ctx, s.client, &flotillav1.ListRunsRequest{Namespace: s.namespace, Name: name}, s.client.schedules.ListRuns)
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

// Pause pauses a schedule.
func (s *Schedules) Pause(ctx context.Context, name string) error { return s.pause(ctx, name, false) }

// Resume resumes a schedule. Missed runs are handled according to CatchUp.
func (s *Schedules) Resume(ctx context.Context, name string) error { return s.pause(ctx, name, true) }

func (s *Schedules) pause(ctx context.Context, name string, resume bool) error {
	req := &flotillav1.PauseScheduleRequest{Namespace: s.namespace, RequestId: s.client.ids.next(), Name: name, Resume: resume}
	_, err := callWithRetry(ctx, s.client, req, s.client.schedules.PauseSchedule)
	return err
}

// Run sends a schedule's message immediately and returns the message ID.
func (s *Schedules) Run(ctx context.Context, name string) (uint64, error) {
	req := &flotillav1.RunScheduleRequest{Namespace: s.namespace, RequestId: s.client.ids.next(), Name: name}
	response, err := callWithRetry(ctx, s.client, req, s.client.schedules.RunSchedule)
	return response.GetMessageId(), err
}

// Delete deletes a schedule, and reports whether it existed.
func (s *Schedules) Delete(ctx context.Context, name string) (bool, error) {
	req := &flotillav1.DeleteScheduleRequest{Namespace: s.namespace, RequestId: s.client.ids.next(), Name: name}
	response, err := callWithRetry(ctx, s.client, req, s.client.schedules.DeleteSchedule)
	return response.GetDeleted(), err
}
