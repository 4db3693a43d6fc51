package store

import (
	"bytes"
	"sync"
	"sync/atomic"

	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/store/internal/spans"
)

// The store remembers spans of deleted data, so that scans seek past them. See "Scans over deleted data" in DESIGN.md. The bounds
// of a span are key prefixes. The events table has no spans.

// A spanKind says what a span is free of.
type spanKind int

const (
	// noRows spans contain no plain rows and no versions.
	noRows spanKind = iota
	// noKeys spans contain only keys whose newest version is a tombstone.
	noKeys
)

const (
	// spanBytesMax limits a shard's spans of each kind between batches.
	spanBytesMax = 2 << 20
	// spanBytesOpenMax limits those of an open batch or view. It is higher, so that a transaction's scans do not evict each
	// other's spans.
	spanBytesOpenMax = 16 << 20
)

// spanSets holds the spans of one state of a shard, indexed by kind.
type spanSets [2]spans.Set

func (s *spanSets) clone() spanSets { return spanSets{s[noRows].Clone(), s[noKeys].Clone()} }

func (s *spanSets) same(other *spanSets) bool {
	return s[noRows].Same(&other[noRows]) && s[noKeys].Same(&other[noKeys])
}

func (s *spanSets) trim(bytesMax int) {
	for i := range s {
		s[i].Trim(bytesMax, namespaceBytes)
	}
}

// knownSpans holds the spans that are valid for a batch or view (S8).
type knownSpans struct {
	sets spanSets
	// committing is set for a view that was opened during a commit, and may or may not see it. next then holds the spans after
	// that commit, and the view skips only what both sets cover.
	committing bool
	next       spanSets
}

// find returns the first part of [lower, upper) that a scan can skip, in the scan's direction.
func (k *knownSpans) find(kind spanKind, lower, upper []byte, at mvcc.Revision, descending bool) (spans.Span, bool) {
	for {
		outer, ok := findSpan(&k.sets[kind], lower, upper, at, descending)
		if !ok || !k.committing {
			return outer, ok
		}
		if inner, ok := findSpan(&k.next[kind], outer.Start, outer.End, at, descending); ok {
			inner.Revision = max(inner.Revision, outer.Revision)
			return inner, true
		}
		lower, upper = beyond(&outer, lower, upper, descending)
	}
}

func (k *knownSpans) add(kind spanKind, span spans.Span, steps int) {
	k.sets[kind].Add(span, steps)
	k.sets.trim(spanBytesOpenMax)
	if k.committing {
		k.next[kind].Add(span, steps)
		k.next.trim(spanBytesOpenMax)
	}
}

// findSpan is like knownSpans.find, for one set.
func findSpan(set *spans.Set, lower, upper []byte, at mvcc.Revision, descending bool) (spans.Span, bool) {
	for bytes.Compare(lower, upper) < 0 {
		var span *spans.Span
		if descending {
			span = set.Before(upper)
		} else {
			span = set.After(lower)
		}
		if span == nil || bytes.Compare(span.Start, upper) >= 0 || bytes.Compare(span.End, lower) <= 0 {
			break
		}
		if span.Revision <= uint64(at) {
			return spans.Span{Start: maxKey(span.Start, lower), End: minKey(span.End, upper), Revision: span.Revision}, true
		}
		lower, upper = beyond(span, lower, upper, descending)
	}
	return spans.Span{}, false
}

// beyond returns the part of [lower, upper) that a scan reaches after a span.
func beyond(span *spans.Span, lower, upper []byte, descending bool) (start, end []byte) {
	if descending {
		return lower, span.Start
	}
	return span.End, upper
}

func minKey(a, b []byte) []byte {
	if bytes.Compare(a, b) < 0 {
		return a
	}
	return b
}

func maxKey(a, b []byte) []byte {
	if bytes.Compare(a, b) > 0 {
		return a
	}
	return b
}

// shardSpans holds the spans of a shard's committed state. It is safe for concurrent use.
type shardSpans struct {
	// current is immutable and never nil. It is replaced by the shard's writer, or under mu while there is none.
	current atomic.Pointer[knownSpans]
	// tombstones counts the deletions of keys that no span absorbed. See surveyEvery.
	tombstones atomic.Uint64

	mu sync.Mutex // guards the fields below
	// writers counts the open batches and running restores.
	writers int
	// queue holds the surveys that have not started. surveying is set while a goroutine works through them.
	queue     []survey
	surveying bool
	running   *runningSurvey
}

// spansOf returns the spans of a shard.
func (s *Store) spansOf(shard uint32) *shardSpans {
	s.spansMu.Lock()
	defer s.spansMu.Unlock()
	found := s.spans[shard]
	if found == nil {
		found = new(shardSpans)
		found.current.Store(new(knownSpans))
		s.spans[shard] = found
	}
	return found
}

// beginWrite registers a writer, which must call endWrite. It returns the spans of the committed state.
func (s *shardSpans) beginWrite() *knownSpans {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writers++
	return s.current.Load()
}

// commit calls the function that makes a batch visible, and publishes the batch's spans with it.
func (s *shardSpans) commit(b *Batch, commit func() error) error {
	before, after := s.current.Load(), &b.known.sets
	if before != b.spansBefore { // another writer has broken S4
		*after = spanSets{}
	}
	changed := !after.same(&before.sets)
	if changed {
		after.trim(spanBytesMax)
		s.current.Store(&knownSpans{sets: before.sets, committing: true, next: after.clone()})
	}
	if err := commit(); err != nil {
		s.reset()
		return err
	}
	if changed {
		s.current.Store(&knownSpans{sets: after.clone()})
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.running != nil {
		s.running.record(b)
	}
	return nil
}

func (s *shardSpans) endWrite() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writers--
	s.adoptSurvey()
}

// reset forgets all spans, and the result of a running survey. Only a writer may call it.
func (s *shardSpans) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.current.Store(new(knownSpans))
	if s.running != nil {
		s.running.outdated = true
	}
}

// replace calls a function that replaces all of the shard's data.
func (s *shardSpans) replace(change func() error) error {
	s.beginWrite()
	defer s.endWrite()
	s.reset()
	defer s.reset() // a survey may start in between, and see the old data
	return change()
}

// noteVersion updates the batch's spans for a version that it writes. deletes is set if that is a tombstone and the key's newest
// version.
func (b *Batch) noteVersion(prefix []byte, rev mvcc.Revision, deletes bool) {
	b.changes++
	b.known.sets[noRows].Written(prefix)
	if !deletes {
		b.known.sets[noKeys].Written(prefix)
	} else if !b.known.sets[noKeys].Deleted(prefix, uint64(rev)) && b.shard.spans.tombstones.Add(1)%surveyEvery == 0 {
		b.surveys = appendSurveysAround(b.surveys, prefix)
	}
}
