package watch

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// A feed delivers one namespace's events to its watches. It exists only while the namespace has watches. Published events wait
// in a queue, in order. A worker, which runs only while the queue is not empty, matches each event to the watches.
//
// A queue entry can also be a gap. A gap stands for events that did not fit in the queue or were not recorded. It makes all live
// watches, which are those that receive their events directly from the feed, fall back to reading history.
//
// W1: once the worker has reached a revision (feed.matched), every live watch has received all of its events up to that
// revision, except those that it must read from history.
type feed struct {
	hub       *Hub
	namespace tenancy.NamespaceID
	account   *account
	users     int // the number of watches on the feed; guarded by hub.mu
	// wantPrevious is the number of watches that requested previous values.
	wantPrevious atomic.Int64

	// queueMu guards the fields that the apply goroutine uses. It is only held briefly.
	queueMu sync.Mutex
	queue   []parcel
	bytes   int // the total size of the events in queue
	running bool
	// published is the newest revision that the feed knows, either from a published batch or from a store read (see
	// feed.learn). It is 0 while the revision is unknown.
	published mvcc.Revision
	// resets counts the calls to reset, so that learn can detect a revision that was read before the last reset.
	resets int

	// mu guards the remaining fields. It is locked before queueMu and before any stream's mu.
	mu    sync.Mutex
	index index
	// matched is the revision that the worker has reached, or 0 if it is unknown.
	matched mvcc.Revision
	// passed is a copy of feed.matched that can be read without holding mu.
	passed  atomic.Uint64
	touched []*group // a temporary list that feed.match reuses

	// behind holds the lagging watches. recent caches the newest events for them (see recent.go).
	behind map[*watcher]struct{}
	recent recentEvents
}

// A parcel is one entry in a feed's queue.
type parcel struct {
	kind     parcelKind
	revision mvcc.Revision // the last revision that a parcelEvents or parcelGap covers
	events   []*Event
	bytes    int
	mark     func(matched mvcc.Revision)
}

type parcelKind uint8

const (
	parcelEvents parcelKind = iota
	// parcelGap stands for events that must be read from history.
	parcelGap
	// parcelReset is a gap that ends at an unknown revision.
	parcelReset
	// parcelMark calls a function once all earlier parcels have been matched.
	parcelMark
)

// publish queues a batch's events, up to revision rev. It queues a gap instead if the events are incomplete or do not fit. It
// does not block.
func (f *feed) publish(rev mvcc.Revision, events []*Event, complete bool) {
	p := parcel{kind: parcelEvents, revision: rev, events: events}
	now := f.hub.metrics.now()
	for _, e := range events {
		e.applied = now
		p.bytes += e.size()
	}
	f.queueMu.Lock()
	defer f.queueMu.Unlock()
	f.published = max(f.published, rev)
	if !complete || f.bytes+p.bytes > feedBytesMax || f.account.queued.Load()+int64(p.bytes) > f.account.queued.most(queuedBytesMax) {
		p = parcel{kind: parcelGap, revision: rev}
		if last := len(f.queue) - 1; last >= 0 && f.queue[last].kind == parcelGap {
			f.queue[last].revision = rev
			return
		}
	}
	f.put(p)
}

// reset queues a gap that ends at an unknown revision.
func (f *feed) reset() {
	f.queueMu.Lock()
	defer f.queueMu.Unlock()
	f.resets++
	f.published = 0
	f.put(parcel{kind: parcelReset})
}

// mark queues a callback. The worker calls it, with mu held, once it has matched all events that were published so far.
func (f *feed) mark(call func(matched mvcc.Revision)) {
	f.queueMu.Lock()
	defer f.queueMu.Unlock()
	f.put(parcel{kind: parcelMark, mark: call})
}

// put appends a parcel to the queue, and starts the worker if necessary. The caller must hold queueMu.
func (f *feed) put(p parcel) {
	if !f.running {
		if !f.hub.startWorker(f.run) {
			return // the hub is closing and will cancel the watches, so the parcel is not needed
		}
		f.running = true
	}
	f.queue = append(f.queue, p)
	f.bytes += p.bytes
	f.account.queued.Add(int64(p.bytes))
}

// run is the worker. It processes parcels until the queue is empty.
func (f *feed) run() {
	var parcels []parcel
	for {
		f.queueMu.Lock()
		clear(parcels)
		parcels, f.queue = f.queue, parcels[:0]
		f.account.queued.Add(-int64(f.bytes))
		f.bytes = 0
		if len(parcels) == 0 {
			f.queue = nil // an idle feed keeps no buffers
			f.running = false
			f.queueMu.Unlock()
			return
		}
		f.queueMu.Unlock()
		f.mu.Lock()
		for i := range parcels {
			f.deliver(&parcels[i])
		}
		f.mu.Unlock()
	}
}

// deliver processes one parcel. The caller must hold mu.
func (f *feed) deliver(p *parcel) {
	switch p.kind {
	case parcelEvents:
		f.match(p.events)
		f.remember(p)
		f.setMatched(max(f.matched, p.revision))
	case parcelGap:
		f.hub.metrics.gaps.Inc()
		f.toHistory()
		f.forget()
		f.setMatched(max(f.matched, p.revision))
	case parcelReset:
		f.hub.metrics.gaps.Inc()
		f.toHistory()
		f.forget()
		f.setMatched(0)
	case parcelMark:
		p.mark(f.matched)
	}
}

// toHistory makes all live watches fall back to reading history.
func (f *feed) toHistory() {
	var live []*watcher
	f.index.all(func(w *watcher) { live = append(live, w) })
	for _, w := range live {
		f.index.remove(w)
		f.countBehind(w, true)
		w.stream.fallBehind(w, f.matched)
	}
}

// cancelAll cancels the live and the lagging watches. The history of an isolated replica is readable, so a lagging watch would not
// fail by itself.
func (f *feed) cancelAll(err error) {
	f.mu.Lock()
	all := slices.Collect(maps.Keys(f.behind))
	f.index.all(func(w *watcher) { all = append(all, w) })
	f.mu.Unlock()
	for _, w := range all {
		w.stream.cancel(w, err)
	}
}

// newest returns the newest known revision, or 0 if it is unknown, and the number of resets so far.
func (f *feed) newest() (published mvcc.Revision, resets int) {
	f.queueMu.Lock()
	defer f.queueMu.Unlock()
	return f.published, f.resets
}

// learn tells the feed a revision that was read from the store. The feed adopts it as f.published and f.matched if those are
// still unknown. The caller must call f.newest before the store read, and pass the reset count that it returned. If the feed
// has been reset since then, the revision may be stale and is ignored.
func (f *feed) learn(revision mvcc.Revision, resets int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.queueMu.Lock()
	defer f.queueMu.Unlock()
	if f.resets != resets {
		return
	}
	if f.published == 0 {
		f.published = revision
	}
	if f.matched == 0 {
		f.setMatched(revision)
	}
}

// setMatched records the revision that the worker has reached, both in f.matched and in its lock-free copy, f.passed. The
// caller must hold mu.
func (f *feed) setMatched(revision mvcc.Revision) {
	f.matched = revision
	f.passed.Store(uint64(revision))
}
