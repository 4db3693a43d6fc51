package schedule

import (
	"encoding/binary"
	"slices"

	"github.com/flotillakv/flotilla/shards/procedure"
)

// parkedMS is the delay of the timer that an ended schedule keeps: a century. The timer exists only because the state machine finds
// schedules by their timers when the wall clock is set back.
const parkedMS = 100 * 365 * 24 * 3600 * 1000

const (
	// spansMax limits the number of spans (ranges of due times that have already run) that a schedule stores. If there are
	// more, two neighboring spans are merged. The due times between them then count as already run, so merging can skip runs
	// but never repeats a run.
	spansMax  = 8
	spanBytes = 16
)

// A span is an inclusive range of due times that must not run again.
type span struct{ first, last uint64 }

// spansKey returns the key of the row that stores a schedule's spans. It is the key of run number 0, which no entry of the run
// history uses.
func spansKey(name string) []byte { return runKey(name, 0) }

// readSpans returns the ranges of due times that have already run, in order. They are stored separately because the run history
// (the ledger) keeps too few entries to derive them.
func (s *schedule) readSpans() (spans []span) {
	row, ok := s.tx.Row(spansKey(s.name))
	if !ok && s.GetCoveredMs() != 0 {
		// The schedule last ran before the shard reached feature level 11, so it has no stored spans.
		last := s.GetCoveredMs()
		if s.GetNextMs() != 0 {
			last = min(last, s.GetNextMs()-1)
		}
		return []span{{0, last}}
	}
	for ; len(row) >= spanBytes; row = row[spanBytes:] {
		spans = append(spans, span{binary.BigEndian.Uint64(row), binary.BigEndian.Uint64(row[8:])})
	}
	return spans
}

func (s *schedule) writeSpans(spans []span) {
	row := make([]byte, 0, len(spans)*spanBytes+1)
	for _, one := range spans {
		row = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(row, one.first), one.last)
	}
	s.tx.SetRow(spansKey(s.name), append(row, 0)) // the extra zero byte ensures that the row is never empty
}

// addRun adds a due time to a list of spans, and returns the updated list. It also returns false if the list already covered
// that time.
func (s *schedule) addRun(spans []span, dueMS uint64) (_ []span, added bool) {
	i := 0
	for i < len(spans) && spans[i].last < dueMS {
		i++
	}
	if i < len(spans) && spans[i].first <= dueMS {
		return spans, false
	}
	if i > 0 && (dueMS-spans[i-1].last <= lateMS || s.times.after(spans[i-1].last) == dueMS) {
		spans[i-1].last = dueMS
		return spans, true
	}
	spans = slices.Insert(spans, i, span{dueMS, dueMS})
	if len(spans) > spansMax {
		merged := 0
		if i == 0 {
			// Normally the first two spans are merged. Here, the new span is the first, and merging it with the second would mark
			// the upcoming due times as already run. Merge the last two spans instead.
			merged = spansMax - 1
		}
		spans[merged].last = spans[merged+1].last
		spans = slices.Delete(spans, merged+1, merged+2)
	}
	return spans, true
}

// forgetEarlyRuns is called when a schedule is replaced. It drops the spans that lie in the future, which exist if the schedule
// ran while the wall clock was ahead. The spans are kept if the new schedule has the same due times, unless the schedule has no
// stored spans and readSpans had to estimate them.
func (s *schedule) forgetEarlyRuns(sameTimes bool) {
	if predatesSetBack(s.tx) || s.GetCoveredMs() == 0 {
		return
	}
	if _, exact := s.tx.Row(spansKey(s.name)); exact && sameTimes {
		return
	}
	var past []span
	for _, one := range s.readSpans() {
		if now := s.tx.TimeMS(); one.first <= now {
			past = append(past, span{one.first, min(one.last, now)})
		}
	}
	s.writeSpans(past)
}

// SetBackTimer takes the name of a timer that starts a run (see IsRun), and returns the name of the timer that tells the same
// schedule that the wall clock was set back.
func SetBackTimer(timer []byte) []byte { return append([]byte{timerSetBack}, timer[1:]...) }

// IsAhead reports whether a schedule would run earlier if the wall clock were set back to nowMS. It takes the name of a timer that
// starts a run, and writes nothing.
func IsAhead(tx procedure.Tx, timer []byte, nowMS uint64) bool {
	name, life, _ := procedure.SplitNumbered(timer[1:])
	s := open(tx, name)
	if s == nil || s.GetLife() != life {
		return false
	}
	s.followClock(nowMS)
	return s.GetNextMs() != 0 && s.GetWakeMs() > max(s.sentMS(s.GetNextMs()), nowMS)
}

// followClock adjusts the schedule after the wall clock was set back. If the schedule's next due time was computed while the
// clock was ahead, followClock computes it again from the current time.
func (s *schedule) followClock(now uint64) {
	if predatesSetBack(s.tx) {
		return
	}
	if every := s.times.everyMS; every != 0 && s.GetMadeMs() > now+lateMS {
		s.MadeMs -= min((s.GetMadeMs()-now+every-1)/every, s.GetMadeMs()/every) * every
		s.parseTimes()
	}
	next := s.times.after(now)
	if next == 0 || next >= s.GetNextMs() && !s.canReopen() {
		return
	}
	if _, exact := s.tx.Row(spansKey(s.name)); exact || s.GetCoveredMs() == 0 {
		s.NextMs, s.CoveredMs = next, min(s.GetCoveredMs(), now)
	}
}

// canReopen reports whether the schedule has ended, but could run again if the wall clock were set back. A one-off schedule that
// has run cannot.
func (s *schedule) canReopen() bool {
	if s.GetNextMs() != 0 || predatesReopening(s.tx) {
		return false
	}
	at := s.times.atMS
	return at == 0 || !slices.ContainsFunc(s.readSpans(), func(ran span) bool { return ran.first <= at && at <= ran.last })
}
