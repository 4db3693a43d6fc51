package raftlog

import (
	"errors"
	"time"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
)

// tidier is the background goroutine for file operations that writers should not wait for. It prepares the next segment, and
// releases segments that are no longer needed. If less than half of a segment consists of live entries, it also moves those
// entries to the active segment. Otherwise, a few entries of an idle replica could prevent many segments from being released. As
// a result, sealed segments use at most twice as much space as their live entries.
type tidier struct {
	wake, quit, done chan struct{}
	// spares holds released files for reuse. prepared is when a segment was last prepared. Only the tidier's goroutine uses them.
	spares   []*segment
	prepared time.Time
}

const (
	// sparesMax is the maximum number of released files that are kept for reuse. It is enough for the segments that one log
	// compaction of a busy shard releases.
	sparesMax = 16
	// spareLife is how long spare files are kept after a segment was last prepared.
	spareLife = 10 * time.Second
	// retryAfter is how long the tidier waits before it tries again after a failure.
	retryAfter = time.Second
)

func newTidier() tidier {
	return tidier{wake: make(chan struct{}, 1), quit: make(chan struct{}), done: make(chan struct{})}
}

func (s *store) startTidier() {
	s.wakeTidier()
	go s.tidy()
}

func (t *tidier) wakeTidier() {
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

func (t *tidier) stopTidier() {
	close(t.quit)
	<-t.done
}

func (s *store) tidy() {
	defer close(s.done)
	wake, later := s.wake, (<-chan time.Time)(nil)
	for {
		select {
		case <-s.quit:
			return
		case <-wake:
		case <-later:
		}
		wake, later = s.wake, nil
		if err := s.tidyOnce(); err != nil {
			s.log.Warn("failed to clean up Raft log files; will retry", "err", err)
			wake, later = nil, time.After(retryAfter)
		} else if len(s.spares) > 0 {
			later = time.After(spareLife - time.Since(s.prepared))
		}
	}
}

// tidyOnce performs one step of each of the tidier's tasks. A step wakes the tidier again if more work may remain.
func (s *store) tidyOnce() error {
	s.writing.Lock()
	s.mu.Lock()
	var sparse *segment
	for number, g := range s.segments {
		switch needed := s.index.needed[number]; {
		case g == s.active:
		case needed == 0: // no live entry remains in the segment, so it can be released (J3)
			delete(s.segments, number)
			s.spares = append(s.spares, g)
		case g.unreadable:
			// The segment's entries cannot be moved, so it stays until a scrub or a log compaction drops them. It is skipped here
			// so that it does not block the tidying of other segments.
		case 2*needed < g.size.Load() && (sparse == nil || number < sparse.number):
			sparse = g
		}
	}
	needsNext, number := s.needsNext(), s.active.number+1
	s.mu.Unlock()
	s.writing.Unlock()

	var errs []error
	if needsNext {
		errs = append(errs, s.prepareNext(number))
		s.prepared = time.Now()
	}
	errs = append(errs, s.removeSpare())
	if sparse != nil {
		errs = append(errs, s.moveFrom(sparse))
	}
	return errors.Join(errs...)
}

// prepareNext prepares the segment that follows the active one.
func (s *store) prepareNext(number uint32) error {
	var spare *segment
	if n := len(s.spares); n > 0 && s.fits(s.spares[n-1]) {
		spare, s.spares = s.spares[n-1], s.spares[:n-1]
	}
	next, err := newSegment(s.dir, number, spare)
	if err != nil {
		return err
	}
	err = s.dir.sync()
	s.writing.Lock()
	defer s.writing.Unlock()
	s.next = next
	return s.synced(err)
}

// fits reports whether a file is small enough to reuse. One large batch can make a file much larger than a normal segment. If
// such a file were reused, live entries would fill less than half of it even when it is sealed. The tidier would then move its
// entries immediately, every time that the file is reused.
func (s *store) fits(g *segment) bool { return g.size.Load() <= s.sizes.segment+s.sizes.segment/3 }

// removeSpare deletes one spare file that is surplus, too large or no longer needed.
func (s *store) removeSpare() error {
	for i, g := range s.spares {
		if len(s.spares) > sparesMax || !s.fits(g) || time.Since(s.prepared) >= spareLife {
			s.spares = append(s.spares[:i], s.spares[i+1:]...)
			s.wakeTidier()
			return g.remove(s.dir)
		}
	}
	return nil
}

// moved is an entry that is being moved out of a segment.
type moved struct {
	id     replicaID
	index  uint64
	from   place
	stored []byte
}

// moveFrom moves some entries from a sealed segment to the active one. A damaged entry is copied unchanged instead of causing an
// error, because Raft may never need to read that entry.
func (s *store) moveFrom(g *segment) error {
	entries := s.someOf(g)
	for _, e := range entries {
		if err := g.read(e.stored, int64(e.from.offset)); err != nil { // safe without a lock, because only the tidier releases segments
			g.unreadable = fsync.IsUnreadable(err)
			return err
		}
	}
	return s.change(func() {
		for _, e := range entries {
			if r := s.index.of(e.id); e.index >= r.first && e.index < r.end() && r.places[e.index-r.first] == e.from {
				s.batch.add(kindMoved, e.id, e.stored, e.index)
			}
		}
	})
}

// someOf returns one batch of a segment's entries to move, with buffers for their bytes.
func (s *store) someOf(g *segment) (entries []moved) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	var bytes int64
	for id, r := range s.index.replicas {
		for i, p := range r.places {
			if p.segment != g.number {
				continue
			}
			entries = append(entries, moved{id, r.first + uint64(i), p, make([]byte, p.size)})
			if bytes += int64(p.size); bytes >= s.sizes.move {
				return entries
			}
		}
	}
	return entries
}
