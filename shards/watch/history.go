package watch

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

const (
	// pageEventsMax limits the number of events that are scanned for one page of history, whether or not they match the watch.
	// Reading this many events takes about 10 ms. The same limit applies to the keys that are scanned to check whether a watch
	// missed compacted changes.
	pageEventsMax = 10_000
	// prevBytesMax limits the total size of the previous values in a revision that cannot be split into fragments. Previous
	// values beyond the limit are omitted.
	prevBytesMax = 16 << 20
)

// A page holds a watch's matching events from one stretch of a namespace's history.
type page struct {
	events []*Event
	bytes  int
	// next is the position at which the next page starts.
	next position
	// done means that the page reaches the end of the history, or the requested last revision.
	done bool
	// split means that the page ends in the middle of a revision.
	split bool
	// newest is the namespace's revision at the time of the read.
	newest mvcc.Revision
	// scanned is the number of events that were examined. It exceeds pageEventsMax only for a revision that has more.
	scanned int
}

// revision returns the last revision that the page covers. If p.split is true, the page covers only part of that revision.
func (p *page) revision() mvcc.Revision {
	if p.split {
		return p.next.revision
	}
	return p.next.revision - 1
}

// cut keeps the first n events, and leaves the others for the next page.
func (p *page) cut(n int) {
	p.next, p.done = p.events[n].position(), false
	p.split = n > 0 && p.events[n-1].Revision == p.next.revision
	if !p.split {
		p.next.sub = 0
	}
	p.events = p.events[:n]
}

// readPage reads one page of the watch's history. The page starts at the given position, and ends no later than the given
// revision, where 0 means the newest revision. readPage returns a *mvcc.CompactedError if the start position has been
// compacted and the watch may have missed an event as a result.
func (w *watcher) readPage(from position, to mvcc.Revision) (p page, err error) {
	if err := w.feed.hub.closed(); err != nil {
		return page{}, err
	}

	w.feed.hub.metrics.pages.Inc()
	err = w.feed.hub.read(w.feed.namespace, func(r mvcc.Reader, state mvcc.State) error {
		if state.RestoredRevision > 0 && state.BackupRevision == 1 && !(position{revision: 2}).before(from) {
			// The namespace was restored from an empty backup, and the watch starts at the very beginning of the history. Its
			// client cannot have seen any change that the restore discarded, so the watch can start at the revision of the
			// restore.
			from = position{revision: state.RestoredRevision}
		}
		if from.revision < state.RestoredRevision { // the client may have seen changes that the backup restore discarded
			return &mvcc.CompactedError{CompactRevision: state.RestoredRevision}
		}
		// A watch that starts before the compact revision may have missed events. It can continue only if none of its keys
		// changed in the compacted range. The events of the compact revision itself are still stored.
		if from.revision < state.CompactRevision {
			if unchanged, err := mvcc.Unchanged(r, &state, w.start, w.end, from.revision, pageEventsMax); err != nil || !unchanged {
				return cmp.Or(err, error(&mvcc.CompactedError{CompactRevision: state.CompactRevision}))
			}
			from = position{revision: state.CompactRevision}
		}
		if p.newest = state.Revision; to == 0 {
			to = p.newest
		}
		if err := w.scan(r, &p, from, to); err != nil || !w.prevKV {
			return err
		}
		n, err := loadPrevious(r, state, p.events, w.fragment)
		if n < len(p.events) {
			p.cut(n)
		}
		return err
	})
	return p, err
}

// scan fills the page with events, without their previous values.
func (w *watcher) scan(r mvcc.Reader, p *page, from position, to mvcc.Revision) (err error) {
	if from.sub == 0 && isKey(w.start, w.end) {
		return w.scanKey(r, p, from.revision, to)
	}
	it := r.Events(from.revision, from.sub)
	defer func() {
		if closeErr := it.Close(); err == nil {
			err = closeErr
		}
	}()

	p.next, p.done = position{revision: to + 1}, true
	if from.revision > to {
		p.next = from
	}

	last := from.revision
	for it.Next() && it.Revision() <= to {
		at := position{it.Revision(), it.Sub()}
		full := p.bytes >= answerBytesMax || p.scanned >= pageEventsMax
		if full && at.revision != last {
			p.next, p.done = at, false
			return nil
		}
		last = at.revision
		p.scanned++
		if !w.covers(it.Key()) {
			continue
		}
		e, err := readEvent(r, at, it.Key())
		if err != nil {
			return err
		}
		if !w.wants(e) {
			continue
		}
		if full && w.fragment {
			p.next, p.done = at, false
			p.split = len(p.events) > 0 && p.events[len(p.events)-1].Revision == at.revision
			return nil
		}
		p.events = append(p.events, e)
		p.bytes += e.size()
	}
	return nil
}

// readEvent builds the event at a position in the history from the version that is stored for it.
func readEvent(r mvcc.Reader, at position, key []byte) (*Event, error) {
	rev, stored, ok, err := r.Version(key, at.revision)
	if err != nil {
		return nil, fmt.Errorf("read the history: %w", err)
	}
	if !ok || rev != at.revision {
		return nil, fmt.Errorf("%w: there is none for event %d of revision %d", mvcc.ErrCorruptVersion, at.sub, at.revision)
	}
	return copyEvent(at, key, stored)
}

// copyEvent builds an event from copies of a key and its stored version.
func copyEvent(at position, key, stored []byte) (*Event, error) {
	own := make([]byte, len(key)+len(stored))
	copy(own[copy(own, key):], stored)
	return newEvent(at.revision, at.sub, own[:len(key):len(key)], own[len(key):])
}

// previousCachedBytesMax is the size of the largest previous value that is cached in a shared event. A cached previous value is
// not counted toward the size of the buffers that hold the event, so this limit keeps the counted size close to the real memory
// use.
const previousCachedBytesMax = 1 << 10

// loadPrevious loads the previous values for as many events as fit in one response, and returns the number of those events. It
// stops in the middle of a revision only if the caller allows revisions to be split.
func loadPrevious(r mvcc.Reader, state mvcc.State, events []*Event, split bool) (n int, err error) {
	bytes, revisionBytes := 0, 0 // revisionBytes is the size of the previous values in the current revision
	for i, e := range events {
		begins := i == 0 || events[i-1].Revision != e.Revision
		if i > 0 && (begins || split) && bytes >= answerBytesMax {
			return i, nil
		}

		if begins {
			revisionBytes = 0
		}
		if e.previous.Load() == nil {
			p, err := readPrevious(r, state, e)
			if err != nil {
				return 0, err
			}

			value := len(p.kv.GetValue())
			leftOut := !split && revisionBytes+value > prevBytesMax
			if leftOut {
				p, revisionBytes = &previous{}, prevBytesMax
			}
			if leftOut || value > previousCachedBytesMax {
				e = e.own() // use a private copy, so that the other watches that share the event are not affected
				events[i] = e
			}

			e.previous.Store(p)
		}
		bytes += e.answerBytes(true)
		revisionBytes += len(e.PrevKV().GetValue())
	}
	return len(events), nil
}

func readPrevious(r mvcc.Reader, state mvcc.State, e *Event) (*previous, error) {
	if !e.hasPrevious() || e.Revision-1 < state.CompactRevision {
		return &previous{}, nil
	}
	rev, stored, ok, err := r.Version(e.Key, e.Revision-1)
	if err != nil {
		return nil, fmt.Errorf("read the version before an event: %w", err)
	}
	if !ok {
		return &previous{}, nil
	}
	version, err := mvcc.DecodeVersion(append([]byte(nil), stored...))
	if err != nil || version.Tombstone {
		return &previous{}, err
	}
	return &previous{kv: version.KeyValue(e.Key, rev)}, nil
}

// complete loads the previous values that a response is still missing, and sets its Latest field. It returns false if the
// response must be dropped. That happens if the read fails, which cancels the watch, or if a limit postpones the response. The
// events of a dropped response are returned to the watch.
func (s *Stream) complete(a *Answer) bool {
	w := a.source
	if w == nil {
		return true
	}
	a.source = nil

	if a.incomplete {
		a.incomplete = false
		s.account.sending.startReading()
		defer s.account.sending.endReading()
		if s.postponed(w, a.charged) {
			s.giveBack(w, a, 0)
			return false
		}
		// The values are loaded into a copy of the list, so that a watch does not hold them in memory while it is throttled.
		n, loaded := 0, slices.Clone(a.Events)
		err := w.feed.hub.read(w.feed.namespace, func(r mvcc.Reader, state mvcc.State) (err error) {
			n, err = loadPrevious(r, state, loaded, w.fragment)
			return err
		})
		if err != nil {
			s.giveBack(w, a, 0)
			s.cancel(w, err)
			return false
		}
		if !s.affordsPrevious(w, a, loaded[:n]) {
			s.giveBack(w, a, 0)
			return false
		}
		a.Events = loaded
		s.giveBack(w, a, n)
	}

	published, _ := w.feed.newest()
	a.Latest = max(published, a.Revision)
	w.feed.hub.metrics.handed(a.Events)

	s.mu.Lock()
	defer s.mu.Unlock()
	s.charge(a)
	s.noteFragment(w, a)
	return true
}

// giveBack keeps the first n events of a response, and returns the rest to the watch for later delivery. The response must be
// the last one that was taken from the watch.
func (s *Stream) giveBack(w *watcher, a *Answer, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer s.charge(a) // charge only for the events that remain
	w.mayGiveBack = false
	if n == 0 {
		w.paid += a.paid
	}
	if w.asked() {
		s.makeReady(w)
	}
	rest := a.Events[n:]
	if len(rest) == 0 {
		return
	}
	if !w.ended {
		w.giveBack(rest, a.history)
		s.makeReady(w)
	}
	if w.sent = rest[0].Revision - 1; w.ended {
		s.rewindCanceled(w, w.fragment && rest[0].position().sub != 0)
	}
	if a.Events = a.Events[:n:n]; n > 0 {
		a.Revision = a.Events[n-1].Revision
		a.Fragment = rest[0].Revision == a.Revision
	}
}

// rewindCanceled corrects the queued Canceled response of a watch that ended while its previous values were being loaded. That
// response assumed that all events would be delivered. The caller must hold mu.
func (s *Stream) rewindCanceled(w *watcher, midRevision bool) {
	i := slices.IndexFunc(s.answers, func(a Answer) bool { return a.WatchID == w.id && a.Resume != 0 })
	if i < 0 {
		return
	}
	a := &s.answers[i]
	a.Resume, a.Revision, a.Latest = w.sent+1, w.sent, w.sent
	if midRevision {
		a.Lost = nil
	} else if a.Lost != nil {
		a.Lost.Spec.From = a.Resume
	}
}
