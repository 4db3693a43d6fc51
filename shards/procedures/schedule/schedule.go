package schedule

import (
	"encoding/binary"
	"hash/fnv"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// A schedule has these rows:
//
//	1 | name                          -> internal.v1.ScheduleState
//	2 | name | 0xff | number (8 B)    -> flotilla.v1.ScheduleRun
//	2 | name | 0xff | 0 (8 B)         -> the due times that have run: see span
const (
	stateRows = 1
	runRows   = 2
)

func stateKey(name string) []byte { return append([]byte{stateRows}, name...) }

func runKey(name string, number uint64) []byte {
	return procedure.NumberedKey(runRows, name, number, 0)
}

// A schedule is a transaction's view of a stored schedule.
type schedule struct {
	tx   procedure.Tx
	name string
	*internalv1.ScheduleState
	times *times
	// newest caches the newest entry of the run history.
	newest *flotillav1.ScheduleRun
	// sliced is true in a timer that leaves due times to its next firing once it has done a slice of work.
	sliced bool
}

// open returns a schedule, or nil if there is none.
func open(tx procedure.Tx, name string) *schedule {
	state := readState(tx, name)
	if state == nil {
		return nil
	}
	s := &schedule{tx: tx, name: name, ScheduleState: state}
	s.parseTimes()
	return s
}

// parseTimes sets s.times. It also counts the work of decoding, parsing and encoding the schedule.
func (s *schedule) parseTimes() {
	const cronBytesPerUnit, offsetsPerUnit, attributesPerUnit, runsPerUnit = 16, 8, 2, 128
	settings := s.GetSchedule()
	s.tx.Charge(len(settings.GetCron())/cronBytesPerUnit + len(settings.GetOffsets())/offsetsPerUnit +
		len(settings.GetAttributes())/attributesPerUnit + len(s.GetGoing())/runsPerUnit)
	s.times = storedTimes(s.ScheduleState)
	s.times.tx = s.tx
}

// readState returns a schedule's stored state, or nil if the schedule does not exist.
func readState(rows procedure.Reader, name string) *internalv1.ScheduleState {
	return procedure.ReadRow[internalv1.ScheduleState](rows, stateKey(name))
}

// storedTimes returns the due times of a stored schedule. The schedule was validated, so an error means corruption.
func storedTimes(state *internalv1.ScheduleState) *times {
	t, err := timesOf(state)
	if err != nil {
		procedure.Fail(err)
	}
	return t
}

// save stores the schedule, and sets a timer for its next run.
func (s *schedule) save() {
	if s.GetWakeMs() != 0 {
		s.tx.CancelWakeOn(s.GetWakeMs(), s.timer(timerDue, 0))
		s.WakeMs = 0
	}
	switch {
	case s.GetSchedule().GetPaused():
	case s.canReopen():
		s.WakeMs = s.tx.TimeMS() + parkedMS
		s.tx.WakeOn(s.GetWakeMs(), s.timer(timerDue, 0))
	case s.GetNextMs() != 0:
		s.WakeMs = s.sentMS(s.GetNextMs())
		if s.sliced { // a schedule that is catching up lets the namespace's other timers go first
			s.WakeMs = max(s.GetWakeMs(), s.tx.TimeMS())
		}
		s.tx.WakeOn(s.GetWakeMs(), s.timer(timerDue, 0))
	}
	procedure.WriteRow(s.tx, stateKey(s.name), s.ScheduleState)
}

// sentMS returns when to send the run for a due time, including a deterministic jitter.
func (s *schedule) sentMS(dueMS uint64) uint64 {
	jitter := uint64(s.GetSchedule().GetJitter().AsDuration().Milliseconds())
	if jitter == 0 {
		return dueMS
	}
	hash := fnv.New64a()
	_, _ = hash.Write(binary.BigEndian.AppendUint64([]byte(s.name), dueMS)) // writing to a hash cannot fail
	return dueMS + hash.Sum64()%(jitter+1)
}

// These are the kinds of timers.
const (
	timerDue   = iota + 1
	timerEnded // reports that a run has finished
	// timerSetBack tells a schedule that the wall clock was set back. Timers of this kind are never stored, because the state
	// machine fires them directly (see SetBackTimer).
	timerSetBack
)

// IsRun reports whether the timer with this name starts a run of a schedule. It returns false for other timers, such as those
// that report that a run has ended.
func IsRun(timer []byte) bool { return timer[0] == timerDue }

// timer returns a timer's name, which consists of its kind, the schedule's name and generation (Life), and a run number.
func (s *schedule) timer(kind byte, run uint64) []byte {
	return binary.BigEndian.AppendUint64(procedure.NumberedKey(kind, s.name, s.GetLife(), 8), run)
}

// postpone postpones all due runs until the given time. Runs that are missed meanwhile are handled as after an outage.
func (s *schedule) postpone(untilMS uint64) {
	s.WakeMs = untilMS
	s.tx.WakeOn(s.GetWakeMs(), s.timer(timerDue, 0))
	procedure.WriteRow(s.tx, stateKey(s.name), s.ScheduleState)
}

func wake(tx procedure.Tx, timer []byte) {
	name, life, run := procedure.SplitNumbered(timer[1:])
	s := open(tx, name)
	if s == nil || s.GetLife() != life {
		return
	}
	if timer[0] == timerSetBack {
		s.followClock(s.tx.TimeMS())
	} else if timer[0] != timerDue {
		s.ended(binary.BigEndian.Uint64(run))
	} else if untilMS, off := tx.PostponedUntil(); off {
		s.postpone(untilMS)
		return
	} else {
		s.sliced = !procedure.PredatesWorkLimits(tx)
		s.run()
	}
	s.save()
}
