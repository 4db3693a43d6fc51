package watch

import (
	"bytes"

	"github.com/flotillakv/flotilla/shards/mvcc"
)

// Spec specifies which events a watch receives.
type Spec struct {
	// ID identifies the watch on its stream. If it is 0, the stream assigns an ID, unless Numbered is set.
	ID       int64
	Numbered bool
	// Start and End select the keys in [Start, End). An empty End means no upper bound.
	Start, End []byte
	// From is the first revision to deliver. 0 means only future changes.
	From mvcc.Revision
	// PrevKV requests the previous version of the key with each event.
	PrevKV bool
	// NoPut and NoDelete filter out puts and deletions, respectively.
	NoPut, NoDelete bool
	// Fragment allows splitting a revision's events across responses.
	Fragment bool
	// Contiguous keeps back the events of the stream's other local watches until a revision's last fragment is delivered.
	Contiguous bool
	// Resumes is true if the caller has already seen all revisions before From. If the namespace has not reached those revisions,
	// its data must have been rolled back. The watch then fails with an *mvcc.CompactedError, which makes the caller start over.
	Resumes bool
	// Progress requests periodic progress notifications while the watch is idle.
	Progress bool
}

// A watcher is the state of one watch on a stream.
//
// A watch is live while it is in its feed's index, and then receives events as they are published. Otherwise it is behind
// (lagging): it drains its buffer, and then reads history starting at historyFrom. A watch that has just become live may still
// have to read history up to historyTo before it delivers its buffer.
//
// W2: every event before the watch's position (watcher.next) has been delivered or does not match the watch.
type watcher struct {
	id         int64
	stream     *Stream
	feed       *feed
	account    *account
	start, end []byte

	prevKV, noPut, noDelete, fragment, contiguous, progress bool

	// The following fields are guarded by feed.mu.
	group    *group        // the watch's entry in the feed's index, or nil while the watch is lagging
	place    int           // the watch's index in group.watches
	liveFrom mvcc.Revision // the feed skips older events for this watch
	counted  bool          // the watch is in feed.behind

	// The following fields are guarded by stream.mu.
	next      position
	historyTo mvcc.Revision
	// historyFrom is the revision from which a lagging watch reads history once it has drained its buffer.
	historyFrom mvcc.Revision
	buffer      []*Event
	bytes       int // size of the events in buffer
	behind      bool
	ended       bool
	queued      bool // true while the watch is in stream.ready
	reported    bool // the watch has sent a response since the last progress tick
	mayGiveBack bool // Next has taken events that it may still return to the watch (giveBack)
	// paid is the number of bytes that the throttle has already charged for the watch's next response. unpaid is the number of
	// bytes that it still has to charge, and is nonzero while the watch is in a throttledQueue. installment is how many of the
	// unpaid bytes are charged at a time.
	paid, unpaid, installment int
	// progressAt is the revision of a pending progress notification, which is sent once all events up to that revision are
	// delivered. It is 0 if no notification is pending.
	progressAt mvcc.Revision
	// sent is the revision that was reported in the watch's last response.
	sent mvcc.Revision
	// seen is the last revision that the caller claims to know already. The watch never reports progress below this revision.
	// That matters if it starts at a future revision, or runs on a lagging replica.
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

// covers reports whether a key is in the watch's key range.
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

// hold appends events to the watch's buffer, or returns false if they do not fit. It may retain the slice.
func (w *watcher) hold(list eventList) bool {
	events, size := list.events, list.bytes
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

// bytesMax returns the watch's current buffer limit. A busy watch may use all of the tenant's free capacity, which helps it to
// avoid falling behind and causing expensive disk reads. The limit shrinks as the free capacity does, so that stalled watches
// still leave space for other watches.
func (w *watcher) bytesMax() int {
	cfg := &w.feed.hub.cfg
	free := w.account.bytes.most(int64(cfg.TenantBytesMax)) - w.account.bytes.Load()
	if free < 0 {
		return -1
	}
	return min(cfg.WatchBytesMax, max(int(free), cfg.TenantBytesMax/guaranteedWatches))
}

// guaranteedWatches determines the buffer size that a watch may use as long as its tenant is within its limit. That size is
// Config.TenantBytesMax divided by guaranteedWatches.
const guaranteedWatches = 16

// fall makes a live watch fall back to reading history. The parameter is the revision up to which the feed has already added all
// of the watch's events to its buffer.
func (w *watcher) fall(seen mvcc.Revision) {
	if w.readsHistory() { // the buffer holds later events, which will be reread from history
		w.releaseBuffer()
		w.historyFrom = 0
	} else {
		w.historyFrom = seen + 1
	}
	w.behind, w.historyTo = true, 0
}

// readFrom returns the position from which the watch reads history once its buffer is empty.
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

// answerBytesMax is the target size of a response. A response can be larger, because it always holds at least one whole revision,
// or at least one event if the watch allows fragments.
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

// take removes the events that peek returned from the buffer, and advances the watch's position past them.
func (w *watcher) take(events []*Event) {
	n := len(events)
	for _, e := range events {
		w.account.release(e)
		w.bytes -= e.size()
	}
	if w.buffer = w.buffer[n:]; len(w.buffer) == 0 {
		w.buffer = nil // drop the reference to the array, which the returned events still use
	}
	w.next = position{revision: events[n-1].Revision + 1}
	if w.splits(events) {
		w.next = w.buffer[0].position()
	}
}

// giveBack returns undelivered events to the watch, by moving the watch's position back to the first of them. Events that came
// from the buffer are also put back in the buffer.
func (w *watcher) giveBack(events []*Event, history bool) {
	w.next = events[0].position()
	if history {
		// If the watch fell behind while these events were out for delivery, w.fall assumed that the watch had finished
		// reading its history. That is no longer true, so the watch must continue from the returned events. It must not
		// continue from its buffer or from historyFrom.
		if w.behind && w.next.revision < w.historyFrom {
			w.releaseBuffer()
			w.historyFrom = 0
		}
		return
	}
	for _, e := range events {
		w.account.hold(e)
		w.bytes += e.size()
	}
	w.buffer = append(events, w.buffer...)
}

// splits reports whether the given events end in the middle of a revision, so that the buffer holds more events of that revision.
func (w *watcher) splits(events []*Event) bool {
	return len(w.buffer) > 0 && w.buffer[0].Revision == events[len(events)-1].Revision
}

// resume returns the revision from which to recreate the watch. If the watch is up to date, this is the revision after the feed's
// current revision, even if the watch's last event is much older. Skipping the revisions in between is safe because they had no
// matching events. It is also necessary, because the replica on which the watch is recreated may have compacted them.
func (w *watcher) resume() mvcc.Revision {
	if passed := mvcc.Revision(w.feed.passed.Load()); passed >= w.next.revision && w.next.revision != 0 && w.reached(passed) {
		return passed + 1
	}
	return w.next.revision
}

// lost returns the value for Answer.Lost, which describes how to recreate a watch that ended with err. It returns nil if err is
// nil, or if the watch stopped in the middle of a revision.
func (w *watcher) lost(err error) *Lost {
	if err == nil || w.next.sub != 0 {
		return nil
	}
	return &Lost{Namespace: w.feed.namespace, Spec: Spec{
		ID: w.id, Start: w.start, End: w.end, From: w.resume(), PrevKV: w.prevKV,
		NoPut: w.noPut, NoDelete: w.noDelete, Fragment: w.fragment, Contiguous: w.contiguous, Progress: w.progress,
	}}
}
