package schedule

import (
	"errors"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/queue"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// timesMax is how many due times one wake covers (S3).
	timesMax = 1000
	// lateMS is how late a run may be that is not to be made up for.
	lateMS = 60_000
	// runsKept is how many entries a ledger has.
	runsKept = 100
)

// Why due times are left out.
const (
	skippedOverlap       = "overlap"
	skippedMissed        = "missed"
	skippedAlreadyRan    = "already ran"
	skippedFull          = "queue full"
	skippedNamespaceFull = "namespace full"
	skippedRefused       = "refused by the queue"
)

// run covers the due times that have come.
func (s *schedule) run() {
	most := 1
	if s.GetSchedule().CatchUp != nil {
		most = int(s.GetSchedule().GetCatchUp())
	}
	s.cover(most, lateMS)
}

// none has cover run nothing.
const none = -1

// cover covers the due times that have come: the newest ones are run, as many as are to be made up
// for, and those before them are left out. If none are, the newest one is run unless it is so late.
func (s *schedule) cover(most int, lateMS uint64) {
	now := s.tx.TimeMS()
	if s.GetNextMs() == 0 || s.GetNextMs() > now {
		return
	}
	var spans []span
	tracked := s.tx.Level() >= LevelSetBack
	if tracked {
		spans = s.readSpans()
	}
	for _, at := range s.advance(most) {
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

// advance moves past the due times that have come. It returns the newest, and skips the others.
func (s *schedule) advance(most int) []uint64 {
	now := s.tx.TimeMS()
	var due []uint64
	for looked := 0; s.GetNextMs() != 0 && s.sentMS(s.GetNextMs()) <= now; looked++ {
		if looked == timesMax { // those that are left now may not be the newest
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

// begin runs a due time, unless the run before is going on and that matters.
func (s *schedule) begin(dueMS uint64) {
	overlap := s.GetSchedule().GetOverlap()
	switch {
	case len(s.GetGoing()) == 0 || overlap == flotillav1.Overlap_OVERLAP_ALLOW:
		s.start(dueMS, s.GetRuns()+1)
	case overlap == flotillav1.Overlap_OVERLAP_QUEUE_ONE && s.GetQueuedMs() == 0:
		s.QueuedMs, s.QueuedRun = dueMS, s.GetRuns()+1
		s.note(&flotillav1.ScheduleRun{DueAt: procedure.Time(dueMS), Waits: true})
	default:
		s.skip(dueMS, skippedOverlap)
	}
}

// start sends a scheduled run's message. The run may already have an entry. It is skipped if the namespace
// is full or the queue rejects it.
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

// enter writes an entry of the ledger that is there, or the next one.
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

// ended notes that a run has come to its end.
func (s *schedule) ended(run uint64) {
	s.Going = slices.DeleteFunc(s.GetGoing(), func(going uint64) bool { return going == run })
	s.sendQueued()
}

// sendQueued sends the queued run once earlier runs finish, unless the schedule is paused.
func (s *schedule) sendQueued() {
	queued, number := s.GetQueuedMs(), s.GetQueuedRun()
	if queued == 0 || len(s.GetGoing()) > 0 || s.GetSchedule().GetPaused() {
		return
	}
	s.QueuedMs, s.QueuedRun = 0, 0
	if number == 0 || number+runsKept <= s.GetRuns() { // it has no entry, or that was forgotten
		number = s.GetRuns() + 1
	}
	s.start(queued, number)
}

// skip notes that a due time is left out, in the entry of the one before if that was for the same
// reason.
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

// leftOut is the entry of a due time that is left out.
func leftOut(dueMS uint64, why string) *flotillav1.ScheduleRun {
	return &flotillav1.ScheduleRun{DueAt: procedure.Time(dueMS), LastDueAt: procedure.Time(dueMS), Count: 1, Skipped: why}
}

// skipAll leaves out all that has come due, however long that is ago.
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

// note adds an entry to the ledger, which forgets the oldest one.
func (s *schedule) note(entry *flotillav1.ScheduleRun) {
	s.Runs++
	entry.Number = s.GetRuns()
	s.newest = entry
	if s.GetRuns() > runsKept {
		s.tx.DeleteRow(runKey(s.name, s.GetRuns()-runsKept))
	}
	procedure.WriteRow(s.tx, runKey(s.name, s.GetRuns()), entry)
}
