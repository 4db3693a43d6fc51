package schedule

import (
	"errors"
	"iter"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/queue"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// timesMax limits how many due times a request processes (S3). Below feature level 12, it also applies to timers.
	timesMax = 1000
	// goingMax limits the unfinished runs that a schedule tracks in its row. Only manual runs can reach it.
	goingMax = 10_000
	// lateMS is how late a run may start if catch-up is disabled.
	lateMS = 60_000
	// runsKept is the number of entries in a schedule's ledger, which is its run history.
	runsKept = 100
)

// These are the reasons for which a due time can be skipped.
const (
	skippedOverlap       = "overlap"
	skippedMissed        = "missed"
	skippedAlreadyRan    = "already ran"
	skippedFull          = "queue full"
	skippedNamespaceFull = "namespace full"
	skippedRefused       = "refused by the queue"
)

// run processes the due times that have passed, using the schedule's catch-up setting.
func (s *schedule) run() {
	most := 1
	if s.GetSchedule().CatchUp != nil {
		most = int(s.GetSchedule().GetCatchUp())
	}
	s.cover(most, lateMS)
}

// none is a special run limit for schedule.cover. It makes cover skip all due times instead of running any.
const none = -1

// cover processes the due times that have passed. It runs the newest of them, up to the given maximum number, and records the
// earlier times as missed. If that maximum is 0, cover runs only the newest time, and only if that time is at most lateMS in
// the past.
func (s *schedule) cover(most int, lateMS uint64) {
	now := s.tx.TimeMS()
	if s.GetNextMs() == 0 || s.GetNextMs() > now {
		return
	}
	var spans []span
	tracked := !predatesSetBack(s.tx)
	if tracked {
		spans = s.readSpans()
	}
	for i, at := range s.advance(most) {
		if i > 0 && s.sliced && procedure.SliceDone(s.tx) {
			s.NextMs = at
			break
		}
		var added bool
		if most == none || most == 0 && at+lateMS < now {
			s.skip(at, skippedMissed)
		} else if spans, added = s.addRun(spans, at); added || !tracked {
			s.begin(at)
		} else {
			s.skip(at, skippedAlreadyRan)
		}
	}
	if tracked {
		s.writeSpans(spans)
	}
}

// advance moves the schedule past the due times that have passed. It returns the newest of these times, up to the given number
// but at least one, and records the earlier times as missed. If too many times have passed, it returns nil and leaves
// the rest for the next firing of the timer.
func (s *schedule) advance(most int) []uint64 {
	now := s.tx.TimeMS()
	var due []uint64
	for looked := 0; s.GetNextMs() != 0 && s.sentMS(s.GetNextMs()) <= now; looked++ {
		if s.advanceDone(looked, len(due)) {
			// Even newer times may be due, so the times collected so far may not be the newest. Leave them for the next firing of
			// the timer.
			if len(due) > 0 {
				s.NextMs = due[0]
			}
			return nil
		}
		due = append(due, s.GetNextMs())
		s.CoveredMs = max(s.GetCoveredMs(), s.GetNextMs())
		s.NextMs = s.times.after(s.GetNextMs())
		if len(due) > max(most, 1) {
			s.skip(due[0], skippedMissed)
			due = due[1:]
		}
	}
	return due
}

// advanceDone reports whether advance must stop after looking at the given number of due times. The next firing looks at the
// pending times again, so a slice must skip more than that many to keep the total work linear.
func (s *schedule) advanceDone(looked, pending int) bool {
	if !s.sliced {
		return looked == timesMax
	}
	return looked > 2*pending && procedure.SliceDone(s.tx)
}

// begin starts, queues or skips a run, depending on the overlap policy and on whether an earlier run is still in progress.
func (s *schedule) begin(dueMS uint64) {
	overlap := s.GetSchedule().GetOverlap()
	switch {
	case len(s.GetGoing()) == 0 || overlap == flotillav1.Overlap_OVERLAP_ALLOW:
		s.start(dueMS, s.nextRun())
	case overlap == flotillav1.Overlap_OVERLAP_QUEUE_ONE && s.GetQueuedMs() == 0:
		s.QueuedMs, s.QueuedRun = dueMS, s.nextRun()
		s.note(&flotillav1.ScheduleRun{DueAt: procedure.Time(dueMS), Waits: true})
	default:
		s.skip(dueMS, skippedOverlap)
	}
}

// start sends the message of a scheduled run. The given number identifies the run's entry in the run history, which already
// exists if the run was queued. The run is skipped if the namespace is full or if the queue rejects the message.
func (s *schedule) start(dueMS, number uint64) {
	why := skippedNamespaceFull
	if !s.tx.Full() {
		_, err := s.send(dueMS, number, false)
		if err == nil {
			return
		}
		why = skippedRefused
		if _, full := errors.AsType[*tenancy.QuotaError](err); full {
			why = skippedFull
		}
	}
	if number > s.GetRuns() {
		s.skip(dueMS, why)
	} else {
		s.enter(number, leftOut(dueMS, why))
	}
}

// send sends a run's message, or returns the queue's error.
func (s *schedule) send(dueMS, number uint64, manual bool) (message uint64, err error) {
	m := s.message(dueMS)
	var owner []byte
	if s.GetSchedule().GetOverlap() != flotillav1.Overlap_OVERLAP_ALLOW {
		owner = append([]byte{ID}, s.timer(timerEnded, number)...)
	}
	message, err = queue.Send(s.tx.Of(queue.ID), s.GetSchedule().GetQueue(), m, owner)
	if err != nil {
		return 0, err
	}
	if owner != nil {
		s.Going = append(s.Going, number)
	}
	if !manual {
		s.tx.Sent(proto.Size(&flotillav1.SendMessagesRequest{Queue: s.GetSchedule().GetQueue(), Messages: []*flotillav1.NewMessage{m}}))
	}
	s.enter(number, &flotillav1.ScheduleRun{DueAt: procedure.Time(dueMS), MessageId: message, SentAt: procedure.Time(s.tx.TimeMS()), Manual: manual})
	return message, nil
}

// enter overwrites the entry with the given number in the run history, or appends an entry if the number is new.
func (s *schedule) enter(number uint64, entry *flotillav1.ScheduleRun) {
	if number > s.GetRuns() {
		s.note(entry)
		return
	}
	entry.Number, s.newest = number, nil
	procedure.WriteRow(s.tx, runKey(s.name, number), entry)
}

func (s *schedule) message(dueMS uint64) *flotillav1.NewMessage {
	attributes := maps.Clone(s.GetSchedule().GetAttributes())
	if attributes == nil {
		attributes = make(map[string]string)
	}
	attributes["flotilla-schedule"] = s.name
	attributes["flotilla-due"] = time.UnixMilli(int64(dueMS)).UTC().Format(time.RFC3339Nano)
	return &flotillav1.NewMessage{
		Body: s.GetSchedule().GetBody(), Attributes: attributes, Group: s.GetSchedule().GetGroup(), Priority: s.GetSchedule().GetPriority(),
	}
}

// ended records that a run has finished, and starts the queued run if possible.
func (s *schedule) ended(run uint64) {
	s.Going = slices.DeleteFunc(s.GetGoing(), func(going uint64) bool { return going == run })
	s.sendQueued()
}

// sendQueued starts the run that is waiting for an earlier run to finish (OVERLAP_QUEUE_ONE), if there is one. It does nothing
// while an earlier run is still in progress, or while the schedule is paused.
func (s *schedule) sendQueued() {
	queued, number := s.GetQueuedMs(), s.GetQueuedRun()
	if queued == 0 || len(s.GetGoing()) > 0 || s.GetSchedule().GetPaused() {
		return
	}
	s.QueuedMs, s.QueuedRun = 0, 0
	if number <= lastDeletedRun(s.ScheduleState) { // the run has no entry in the run history, or its entry was deleted
		number = s.nextRun()
	}
	s.start(queued, number)
}

// skip records a skipped due time. Consecutive skips for the same reason share one entry in the run history.
func (s *schedule) skip(dueMS uint64, why string) {
	if s.newest == nil && s.GetRuns() > 0 {
		s.newest = procedure.ReadRow[flotillav1.ScheduleRun](s.tx, runKey(s.name, s.GetRuns()))
	}
	if s.newest.GetSkipped() != why {
		s.note(leftOut(dueMS, why))
		return
	}
	s.newest.LastDueAt = procedure.Time(dueMS)
	s.newest.Count++
	procedure.WriteRow(s.tx, runKey(s.name, s.GetRuns()), s.newest)
}

// leftOut returns the run history entry for a skipped due time.
func leftOut(dueMS uint64, why string) *flotillav1.ScheduleRun {
	return &flotillav1.ScheduleRun{DueAt: procedure.Time(dueMS), LastDueAt: procedure.Time(dueMS), Count: 1, Skipped: why}
}

// skipAll skips all due times that have passed. It counts at most timesMax of them, and marks the entry in the run history as
// uncounted if there are more.
func (s *schedule) skipAll() {
	s.cover(none, 0)
	if s.GetNextMs() == 0 || s.GetNextMs() > s.tx.TimeMS() {
		return
	}
	last := s.times.last(s.GetNextMs(), s.tx.TimeMS())
	s.skip(last, skippedMissed)
	s.CoveredMs, s.newest.Uncounted = last, true
	procedure.WriteRow(s.tx, runKey(s.name, s.GetRuns()), s.newest)
}

// note appends an entry to the run history, and deletes the oldest entry if the history is full.
func (s *schedule) note(entry *flotillav1.ScheduleRun) {
	s.Gaps, s.Runs = procedure.Gaps(s.GetGaps()).Skip(s.GetRuns(), s.tx.LostUpTo()), s.nextRun()
	entry.Number = s.GetRuns()
	s.newest = entry
	if number := lastDeletedRun(s.ScheduleState); number > 0 {
		s.tx.DeleteRow(runKey(s.name, number))
		s.Gaps = procedure.Gaps(s.GetGaps()).From(number)
	}
	procedure.WriteRow(s.tx, runKey(s.name, s.GetRuns()), entry)
}

// nextRun returns the number of the next entry in the run history.
func (s *schedule) nextRun() uint64 { return max(s.GetRuns(), s.tx.LostUpTo()) + 1 }

// lastDeletedRun returns the highest number that no longer fits in the run history, or 0.
func lastDeletedRun(state *internalv1.ScheduleState) uint64 {
	return procedure.Gaps(state.GetGaps()).Back(state.GetRuns(), runsKept)
}

// keptRuns yields the numbers in the run history, newest first.
func keptRuns(state *internalv1.ScheduleState) iter.Seq[uint64] {
	return func(yield func(uint64) bool) {
		for age := range uint64(runsKept) {
			if number := procedure.Gaps(state.GetGaps()).Back(state.GetRuns(), age); number == 0 || !yield(number) {
				return
			}
		}
	}
}
