package store

import (
	"bytes"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/store/internal/spans"
)

const (
	// runStepsDefault is the number of steps between two live rows from which the range is remembered as a span.
	runStepsDefault = 32
	// runStepsMax is the number of steps after which an unfinished run is remembered, in case the scan is interrupted.
	runStepsMax = 4096
	// seekSteps is the cost of seeking past a span, in steps.
	seekSteps = 8
)

// scanState is what the scans of one batch or view share.
type scanState struct {
	shard *Shard
	known knownSpans
	// changes counts a batch's writes. A scan that is open during a write neither uses nor finds any more spans.
	changes int
	// skipped is described at Batch.Skipped.
	skipped int
	// surveyed collects the spans that a survey's view finds. It is nil otherwise.
	surveyed *spans.Set
}

// skipping is the part of a scan that skips known spans and finds new ones. The spans divide the range into segments, and
// Pebble's iterator is bounded to one segment at a time, because it would otherwise run on into the deleted rows.
type skipping struct {
	state      *scanState // nil if the scan does not skip
	changes    int        // state.changes when the scan was opened
	kind       spanKind
	at         mvcc.Revision
	descending bool
	// lower and upper bound what remains after the current segment.
	lower, upper []byte

	// A run is the range since the last live row. edge is the bound at which it began, steps is its cost so far, and revision is
	// that of its newest tombstone.
	edge     []byte
	steps    int
	revision uint64
	// newer is set if the scan has passed a version that is newer than it reads. That key may be live, which ends the run.
	newer bool

	points uint64     // the iterator's count of internal keys at the last row
	live   int        // the number of live rows so far
	found  spans.Span // encloses the spans that the scan has found
}

// skippingScan scans the key prefixes in [lower, upper), except for the spans of one kind. It retains both bounds.
func skippingScan(from scanner, kind spanKind, lower, upper []byte, at mvcc.Revision, descending bool) scan {
	s := scan{from: from}
	if bytes.Compare(lower, upper) >= 0 {
		return s
	}
	state, err := from.prepareScan()
	if s.err = err; err != nil {
		return s
	}
	s.skip = skipping{state: state, changes: state.changes, kind: kind, at: at, descending: descending, lower: lower, upper: upper}
	start, end, ok := s.skip.segment()
	if !ok {
		return s
	}
	edge := lower
	if descending {
		edge = upper
	}
	s.skip.edge = append(make([]byte, 0, len(edge)+32), edge...)
	if s.it, s.err = from.openScan(start, end); s.it != nil {
		s.it.ResetStats()
	}
	return s
}

// nextSegment is called when the iterator is exhausted. It reports whether there is another segment, which has not begun yet.
func (s *scan) nextSegment() bool {
	if s.it == nil || s.it.Error() != nil {
		return false
	}
	k := &s.skip
	start, end, ok := k.segment()
	if ok {
		s.it.SetBounds(start, end)
		s.begun = false
		s.countSteps(seekSteps)
		return true
	}
	s.countSteps(0)
	k.endRun(k.lower) // the bounds have met at the far end of the range
	return false
}

// reachedLive ends the run at a live row.
func (s *scan) reachedLive(prefix []byte) {
	k := &s.skip
	k.live++
	s.countSteps(-1)
	if k.descending && k.worthwhile() {
		k.endRun(spans.Successor(prefix))
	} else {
		k.endRun(prefix)
	}
	k.beginRun(prefix)
}

// reachedTombstone extends the run over a deleted key.
func (s *scan) reachedTombstone(prefix []byte, rev mvcc.Revision) {
	k := &s.skip
	s.countSteps(0)
	if k.revision = max(k.revision, uint64(rev)); k.steps < runStepsMax && !k.newer {
		return
	}
	if k.descending {
		k.endRun(prefix)
	} else {
		k.endRun(spans.Successor(prefix))
	}
	k.beginRun(prefix)
}

// countSteps adds the internal keys that Pebble has visited since the last call to the run, plus an adjustment.
func (s *scan) countSteps(adjustment int) {
	k := &s.skip
	points := pointsOf(s.it)
	steps := max(0, int(points-k.points)+adjustment)
	k.points = points
	k.steps += steps
	k.state.skipped += steps
}

// pointsOf returns the number of internal keys that an iterator has visited, including deleted and superseded ones.
func pointsOf(it *pebble.Iterator) uint64 { return it.Stats().InternalStats.PointCount }

// shareSpans requests a survey of the range in which a view's scan has found spans.
func (s *scan) shareSpans() {
	k := &s.skip
	if _, isView := s.from.(*View); isView && k.found.Start != nil && k.state.surveyed == nil {
		k.state.shard.requestSurveys(survey{kind: k.kind, lower: k.found.Start, upper: k.found.End, liveMax: math.MaxInt})
	}
}

// segment takes the next range that no span covers from the remaining range.
func (k *skipping) segment() (start, end []byte, ok bool) {
	for bytes.Compare(k.lower, k.upper) < 0 {
		part := spans.Span{Start: k.lower, End: k.upper}
		if span, found := k.state.known.find(k.kind, k.lower, k.upper, k.at, k.descending); found && k.changes == k.state.changes {
			if part.Start, part.End = beyond(&span, k.lower, k.upper, !k.descending); bytes.Equal(part.Start, part.End) {
				k.lower, k.upper = beyond(&span, k.lower, k.upper, k.descending)
				k.revision = max(k.revision, span.Revision)
				continue
			}
		}
		k.lower, k.upper = beyond(&part, k.lower, k.upper, k.descending)
		return part.Start, part.End, true
	}
	return nil, nil, false
}

// beginRun starts a run after a row.
func (k *skipping) beginRun(prefix []byte) {
	k.edge, k.revision, k.newer = append(k.edge[:0], prefix...), 0, false
	if !k.descending {
		k.edge = append(k.edge, sentinel)
	}
}

// worthwhile reports whether the run can be remembered, and is long enough for that.
func (k *skipping) worthwhile() bool {
	return k.steps >= k.state.shard.store.runSteps && !k.newer && k.changes == k.state.changes
}

// endRun remembers the run up to a bound as a span, if that is worthwhile.
func (k *skipping) endRun(bound []byte) {
	steps, worthwhile := k.steps, k.worthwhile()
	if k.steps = 0; !worthwhile || bytes.Equal(k.edge, bound) {
		return
	}
	span := spans.Span{Start: bytes.Clone(minKey(k.edge, bound)), End: bytes.Clone(maxKey(k.edge, bound)), Revision: k.revision}
	k.state.known.add(k.kind, span, steps)
	if k.state.surveyed != nil {
		k.state.surveyed.Add(span, steps)
	}
	if k.found.Start == nil {
		k.found = span
	}
	k.found.Start, k.found.End = minKey(k.found.Start, span.Start), maxKey(k.found.End, span.End)
}
