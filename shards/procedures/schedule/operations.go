package schedule

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// originalSettings is the number of the last field of Schedule that every client knows. See procedure.MergeSettings.
const originalSettings = 16

var errNeverDue = &mvcc.InvalidError{Field: "schedule", Message: "is never due: its time has passed, or no date matches"}

// CheckNewSchedule returns the error that a request would get at the given time if its schedule did not exist. It lets a client
// validate a schedule offline. It fills in the request as a gateway does.
func CheckNewSchedule(req *flotillav1.PutScheduleRequest, now time.Time) error {
	if err := fill(req, procedure.Filling{Now: now}); err != nil {
		return err
	}
	if err := checkPut(req); err != nil {
		return err
	}
	state := &internalv1.ScheduleState{Schedule: req.GetSchedule(), MadeMs: uint64(now.UnixMilli()), StepsAreStars: true}
	due, err := timesOf(state)
	if err != nil {
		return err
	}
	if state.NextMs = due.after(state.GetMadeMs()); state.GetNextMs() == 0 {
		return errNeverDue
	}
	return (&schedule{ScheduleState: state, times: due}).checkJitter()
}

func put(tx procedure.Tx, req *flotillav1.PutScheduleRequest) (*flotillav1.PutScheduleResponse, error) {
	wanted := req.GetSchedule()
	s := open(tx, wanted.GetName())
	again, held := s != nil && sameTimes(wanted, s.GetSchedule()), false
	if s == nil {
		s = &schedule{tx: tx, name: wanted.GetName(), ScheduleState: &internalv1.ScheduleState{Life: tx.NextToken(), MadeMs: tx.TimeMS()}}
	} else {
		if !procedure.PredatesMergedSettings(tx) {
			wanted = procedure.MergeSettings(tx, s.GetSchedule(), wanted, nil, originalSettings)
			wanted.Paused = wanted.GetPaused() || s.GetSchedule().GetPaused()
		}
		// Runs that are already due are started with the schedule's old settings. The jitter is cleared, so that they start
		// immediately.
		s.Schedule.Jitter = nil
		if !s.GetSchedule().GetPaused() {
			s.run()
		}
		// A paused schedule keeps its missed runs for the resume, unless they belong to other times.
		if held = again && s.GetSchedule().GetPaused() && s.GetNextMs() != 0 && s.GetNextMs() <= tx.TimeMS() && !procedure.PredatesMergedSettings(tx); held {
			wanted.Offsets = s.GetSchedule().GetOffsets() // the new offsets begin only now
		} else {
			s.skipAll()
		}
		s.forgetEarlyRuns(again)
		if !proto.Equal(wanted.GetEvery(), s.GetSchedule().GetEvery()) {
			s.MadeMs = tx.TimeMS()
		}
	}

	s.Schedule, s.StepsAreStars = wanted, !predatesSteppedStars(tx)
	s.parseTimes()
	if s.GetCoveredMs() > tx.TimeMS()+clockSlackMS {
		// The last processed due time is far in the future, so it was recorded while the wall clock was wrong.
		s.CoveredMs = 0
	}

	if !held {
		s.NextMs = s.times.after(max(tx.TimeMS(), s.GetCoveredMs()))
	}
	if s.GetNextMs() == 0 && (!again || predatesPutAgain(tx)) {
		return nil, errNeverDue
	}
	if err := s.checkJitter(); err != nil {
		return nil, err
	}

	s.sendQueued()
	s.save()
	response := &flotillav1.PutScheduleResponse{}
	next := s.GetNextMs()
	if held {
		next = s.times.after(tx.TimeMS())
	}
	if next != 0 {
		response.NextAt = procedure.Time(next)
	}
	return response, nil
}

// sameTimes reports whether two schedules are due at the same times.
func sameTimes(a, b *flotillav1.Schedule) bool {
	return a.GetCron() == b.GetCron() && a.GetZone() == b.GetZone() && proto.Equal(a.GetEvery(), b.GetEvery()) &&
		proto.Equal(a.GetAt(), b.GetAt()) && proto.Equal(a.GetEndsAt(), b.GetEndsAt())
}

// clockSlackMS is the largest difference between the wall clocks of successive leaders that is still considered normal.
const clockSlackMS = 3600 * 1000

// checkJitter rejects a jitter that could delay a run until after the next due time, because the delayed run would then count as
// missed.
func (s *schedule) checkJitter() error {
	jitter := uint64(s.GetSchedule().GetJitter().AsDuration().Milliseconds())
	if jitter == 0 || s.GetNextMs() == 0 {
		return nil
	}
	for at, looked := s.GetNextMs(), 0; looked < 10; looked++ {
		next := s.times.after(at)
		if next == 0 {
			return nil
		}
		if next-at <= jitter {
			return mvcc.Invalid("schedule.jitter", "must be less than the time between two runs")
		}
		at = next
	}
	return nil
}

// existing is like open, but returns ErrNotFound if the schedule does not exist.
func existing(tx procedure.Tx, name string) (*schedule, error) {
	if s := open(tx, name); s != nil {
		return s, nil
	}
	return nil, ErrNotFound
}

func pause(tx procedure.Tx, req *flotillav1.PauseScheduleRequest) (*flotillav1.PauseScheduleResponse, error) {
	s, err := existing(tx, req.GetName())
	if err != nil {
		return nil, err
	}
	if req.GetResume() {
		if err := checkQueue(tx, s.GetSchedule()); err != nil {
			return nil, err
		}
	}
	if s.GetSchedule().GetPaused() != req.GetResume() { // the schedule is already in the requested state
		return &flotillav1.PauseScheduleResponse{}, nil
	}
	s.Schedule.Paused = false
	s.followClock(s.tx.TimeMS())
	s.sendQueued()
	s.run()
	s.Schedule.Paused = !req.GetResume()
	tx.Rewrote(len(s.GetSchedule().GetBody()))
	s.save()
	return &flotillav1.PauseScheduleResponse{}, nil
}

func runNow(tx procedure.Tx, req *flotillav1.RunScheduleRequest) (*flotillav1.RunScheduleResponse, error) {
	s, err := existing(tx, req.GetName())
	if err != nil {
		return nil, err
	}
	if err := checkQueue(tx, s.GetSchedule()); err != nil {
		return nil, err
	}
	if len(s.GetGoing()) >= goingMax && s.GetSchedule().GetOverlap() != flotillav1.Overlap_OVERLAP_ALLOW && !procedure.PredatesWorkLimits(tx) {
		return nil, &tenancy.QuotaError{Limit: "schedule_unfinished_runs_max", Value: goingMax}
	}
	id, err := s.send(tx.TimeMS(), s.nextRun(), true)
	if err != nil {
		return nil, err
	}
	s.save()
	return &flotillav1.RunScheduleResponse{MessageId: id}, nil
}

func remove(tx procedure.Tx, req *flotillav1.DeleteScheduleRequest) (*flotillav1.DeleteScheduleResponse, error) {
	s := open(tx, req.GetName())
	if s == nil {
		return &flotillav1.DeleteScheduleResponse{}, nil
	}
	if s.GetWakeMs() != 0 {
		tx.CancelWakeOn(s.GetWakeMs(), s.timer(timerDue, 0))
	}
	for number := range keptRuns(s.ScheduleState) {
		tx.DeleteRow(runKey(s.name, number))
	}
	if _, ok := tx.Row(spansKey(s.name)); ok {
		tx.DeleteRow(spansKey(s.name))
	}
	tx.DeleteRow(stateKey(s.name))
	return &flotillav1.DeleteScheduleResponse{Deleted: true}, nil
}

func get(rows procedure.Rows, req *flotillav1.GetScheduleRequest) (*flotillav1.GetScheduleResponse, error) {
	state := readState(rows, req.GetName())
	if state == nil {
		return &flotillav1.GetScheduleResponse{}, nil
	}
	return describe(rows, state, cmp.Or(int(req.GetNext()), 5)), checkQueue(rows, state.GetSchedule())
}

// describe returns a schedule with its next due times.
func describe(rows procedure.Reader, state *internalv1.ScheduleState, next int) *flotillav1.GetScheduleResponse {
	t := storedTimes(state)
	info := &flotillav1.GetScheduleResponse{Schedule: state.GetSchedule(), Skipping: skipping(rows, state)}
	for at := state.GetNextMs(); at != 0 && len(info.GetNext()) < next; at = t.after(at) {
		info.Next = append(info.Next, procedure.Time(at))
	}
	return info
}

// skipping returns the newest entry of the run history if that entry shows that the schedule is still skipping runs. Otherwise,
// it returns nil.
func skipping(rows procedure.Reader, state *internalv1.ScheduleState) *flotillav1.ScheduleRun {
	if state.GetRuns() == 0 || state.GetNextMs() == 0 || state.GetSchedule().GetPaused() {
		return nil
	}
	newest := procedure.ReadRow[flotillav1.ScheduleRun](rows, runKey(state.GetSchedule().GetName(), state.GetRuns()))
	blocked := len(state.GetGoing()) > 0 && state.GetSchedule().GetOverlap() != flotillav1.Overlap_OVERLAP_ALLOW
	if why := newest.GetSkipped(); why == "" || why == skippedMissed || why == skippedOverlap && !blocked {
		return nil
	}
	return newest
}

func list(rows procedure.Rows, req *flotillav1.ListSchedulesRequest) (*flotillav1.ListSchedulesResponse, error) {
	states, more := procedure.ReadPage[internalv1.ScheduleState](rows, stateRows, req, listMax)
	response := &flotillav1.ListSchedulesResponse{More: more}
	for _, s := range states {
		info := describe(rows, s.Row, 1)
		if checkQueue(rows, info.GetSchedule()) != nil {
			info = &flotillav1.GetScheduleResponse{Schedule: &flotillav1.Schedule{Name: s.Name, Paused: info.GetSchedule().GetPaused()}}
		}
		response.Schedules = append(response.Schedules, info)
	}
	return response, nil
}

func runs(rows procedure.Rows, req *flotillav1.ListRunsRequest) (*flotillav1.ListRunsResponse, error) {
	response := &flotillav1.ListRunsResponse{}
	state := readState(rows, req.GetName())
	if state == nil {
		return response, nil
	}
	if err := checkQueue(rows, state.GetSchedule()); err != nil {
		return nil, err
	}
	for number := range keptRuns(state) {
		entry := procedure.ReadRow[flotillav1.ScheduleRun](rows, runKey(req.GetName(), number))
		if entry == nil { // this entry was discarded by a rewind
			continue
		}
		entry.Going = slices.Contains(state.GetGoing(), number)
		response.Runs = append(response.Runs, entry)
	}
	return response, nil
}
