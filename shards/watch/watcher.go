package watch

import (
	"bytes"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

// Spec says what a watch shows.
type Spec struct {
	// ID names the watch on its stream; 0 lets the stream choose, unless it is
	// Numbered.
	ID       int64
	Numbered bool
	// Start and End bound the keys: those in [Start, End). An empty End is no
	// upper bound.
	Start, End []byte
	// From is the first revision to show; 0 is what changes from now on.
	From mvcc.Revision
	// PrevKV asks for the versions before the events.
	PrevKV bool
	// NoPut and NoDelete leave out writes, or deletions.
	NoPut, NoDelete bool
	// Fragment allows splitting a revision's events across responses.
	Fragment bool
	// Resumes means that the caller saw everything before From. If the namespace is behind that, it was rolled
	// back, and an *mvcc.CompactedError makes the caller start over.
	Resumes bool
	// Progress asks for a notice of progress when nothing happened for a while.
	Progress bool
}

// watcher is one watch of a stream.
//
// It is live while it is in its feed's index, which gives it events as they
// happen; otherwise it is behind: it gives out what is left in its buffer, and
// then reads the history from historyFrom on. A watch that has just become live
// may still have a piece of history to read, up to historyTo, before what the
// index gave it.
//
// W2: next is the place of the first event that was not given out. What is
// before it was given out, or does not concern the watch.
type watcher struct {
	id         int64
	stream     *Stream
	feed       *feed
	account    *account
	start, end []byte

	prevKV, noPut, noDelete, fragment, progress bool

	// Guarded by feed.mu.
	group    *group        // in the feed's index; nil while the watch is behind
	place    int           // in group.watches
	liveFrom mvcc.Revision // the index gives it no older events
	staged   []*Event      // of the batch that is being matched
	counted  bool          // in feed.behind

	// Guarded by stream.mu.
	next      position
	historyTo mvcc.Revision
	// historyFrom is where a lagging watch continues after its buffer.
	historyFrom mvcc.Revision
	buffer      []*Event
	bytes       int // of buffer
	behind      bool
	ended       bool
	queued      bool // in stream.ready
	reported    bool // responded since the last tick
	inHand      bool // Next may give some of the events back that it took
	// paid is the number of bytes that the throttle has charged for the next response. unpaid is what it still has to
	// charge, and is not 0 while the watch is in a throttledQueue. It is charged in parts of installment.
	paid, unpaid, installment int
	// progressAt is a revision to report after all earlier events, or 0.
	progressAt mvcc.Revision
	// sent is the last response's revision.
	sent mvcc.Revision
	// seen is the last revision that the caller claims to know. A future watch, or one on a lagging replica,
	// reports nothing below it.
	seen mvcc.Revision
	// all is the watch's state in a stream-wide progress request.
	all   allState
	allAt mvcc.Revision
}

// wants reports whether an event on a key of the watch passes its filters.
func (w *watcher) wants(e *Event) bool {
	if e.IsDelete() {
		return !w.noDelete
	}
	return !w.noPut
}

// covers reports whether a key is one of the watch's.
func (w *watcher) covers(key []byte) bool {
	return bytes.Compare(key, w.start) >= 0 && endsAfter(w.end, key)
}

// readsHistory reports whether the next events come from the history.
func (w *watcher) readsHistory() bool {
	if w.behind {
		return len(w.buffer) == 0
	}
	return w.next.revision <= w.historyTo
}

// hold buffers events if they fit. It may retain the slice.
func (w *watcher) hold(events []*Event) bool {
	size := 0
	for _, e := range events {
		size += e.size()
	}
	if w.bytes+size > w.bytesMax() {
		return false
	}
	for _, e := range events {
		w.account.hold(e)
	}
	w.bytes += size
	if w.buffer == nil {
		w.buffer = events
	} else {
		w.buffer = append(w.buffer, events...)
	}
	return true
}

// bytesMax returns the watch's current buffer limit. A busy watch may use free capacity, because falling
// behind means expensive disk reads. Stalled watches must still leave space for the others.
func (w *watcher) bytesMax() int {
	cfg := &w.feed.hub.cfg
	free := w.account.bytes.most(int64(cfg.TenantBytesMax)) - w.account.bytes.Load()
	if free < 0 {
		return -1
	}
	return min(cfg.WatchBytesMax, max(int(free), cfg.TenantBytesMax/guaranteedWatches))
}

// guaranteedWatches is the number of guaranteed shares in a tenant's buffer.
const guaranteedWatches = 16

// fall turns a live watch to the history. seen is the revision up to which the
// index gave it all its events.
func (w *watcher) fall(seen mvcc.Revision) {
	if w.readsHistory() { // what is in the buffer comes later
		w.releaseBuffer()
		w.historyFrom = 0
	} else {
		w.historyFrom = seen + 1
	}
	w.behind, w.historyTo = true, 0
}

// readFrom is where a watch with an empty buffer reads the history on.
func (w *watcher) readFrom() position {
	if w.behind && w.next.revision < w.historyFrom {
		return position{revision: w.historyFrom}
	}
	return w.next
}

func (w *watcher) releaseBuffer() {
	for _, e := range w.buffer {
		w.account.release(e)
	}
	w.buffer, w.bytes = nil, 0
}

// answerBytesMax is a response's target size. It holds at least one revision, or one event if fragmented.
const answerBytesMax = 64 << 10

// peek returns the buffered events of the next response.
func (w *watcher) peek() []*Event {
	n, bytes := 0, 0
	for n < len(w.buffer) {
		begins := n == 0 || w.buffer[n].Revision != w.buffer[n-1].Revision
		if bytes >= answerBytesMax && (begins || w.fragment) {
			break
		}
		bytes += w.buffer[n].answerBytes(w.prevKV)
		n++
	}
	return w.buffer[:n:n]
}

// take removes the result of peek from the buffer.
func (w *watcher) take(events []*Event) {
	n := len(events)
	for _, e := range events {
		w.account.release(e)
		w.bytes -= e.size()
	}
	if w.buffer = w.buffer[n:]; len(w.buffer) == 0 {
		w.buffer = nil // events keeps the array
	}
	w.next = position{revision: events[n-1].Revision + 1}
	if w.splits(events) {
		w.next = w.buffer[0].position()
	}
}

// giveBack undoes a part of take, or of reading the history.
func (w *watcher) giveBack(events []*Event, history bool) {
	w.next = events[0].position()
	if history {
		return
	}
	for _, e := range events {
		w.account.hold(e)
		w.bytes += e.size()
	}
	w.buffer = append(events, w.buffer...)
}

// splits reports whether more events of the last one's revision are in the buffer.
func (w *watcher) splits(events []*Event) bool {
	return len(w.buffer) > 0 && w.buffer[0].Revision == events[len(events)-1].Revision
}

// resume is the revision to begin again from. A watch that saw nothing for long is past what
// did not concern it: that may be compacted elsewhere.
func (w *watcher) resume() mvcc.Revision {
	if passed := mvcc.Revision(w.feed.passed.Load()); passed >= w.next.revision && w.next.revision != 0 && w.reached(passed) {
		return passed + 1
	}
	return w.next.revision
}

// lost builds the watch's Answer.Lost.
func (w *watcher) lost(err error) *Lost {
	if err == nil || w.next.sub != 0 {
		return nil
	}
	return &Lost{Namespace: w.feed.namespace, Spec: Spec{
		ID: w.id, Start: w.start, End: w.end, From: w.resume(), PrevKV: w.prevKV,
		NoPut: w.noPut, NoDelete: w.noDelete, Fragment: w.fragment, Progress: w.progress,
	}}
}
