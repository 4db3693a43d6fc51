package catalog

import (
	"sync"
	"sync/atomic"
	"time"
)

// How the catalog finds out whether its watch still shows everything. A watch
// may hang without an end: the replica that serves it can be cut off from the
// others.
const (
	// probeInterval is how often it asks which revision the system namespace has.
	probeInterval = 500 * time.Millisecond
	// probeTimeout is when a look that is not answered has failed. A change of the
	// system shard's leader takes about half as long.
	probeTimeout = 2 * time.Second
	// watchLagMax is how long the watch may take to show what a look has found. Then
	// memory is not used until it has.
	watchLagMax = 200 * time.Millisecond
	// stallTimeout is how long it may take until another watch takes its place. To
	// begin one costs more than to read for a moment.
	stallTimeout = time.Second
	// pendingProbesMax bounds the looks that wait to be shown.
	pendingProbesMax = 8
)

// freshness is how far the memory of records may be believed.
//
// K2: while the system shard can be reached, a record in memory is used only
// for FreshFor after a moment at which the watch is known to have shown all that
// was committed until then, and not while it is known not to have shown in time
// what a look has found. While the system shard cannot be reached, what is in memory
// is the best there is, and of what is not, what a replica has that shows itself without
// a quorum.
//
// K3: while the system shard can be reached, what is revoked at one node has ended
// at all within 2 s, open streams included, though no watch may show it:
//
//	 500 ms  at most until the next look begins: one that is slow holds up no other (probeInterval)
//	 300 ms  for its answer, and for that of the read below; 200 ms of them pass where this
//	         node's replica is cut off, until another is asked (gateway/route)
//	 200 ms  until the watch should have shown it: from then on requests read (watchLagMax)
//	1000 ms  at most until an open stream asks whether its credential holds, and so reads
//
// A look that is slow or fails says nothing of the watch, and so has nobody read: where
// answers take longer, the bound is longer by as much, up to FreshFor.
type freshness struct {
	freshFor time.Duration
	now      func() time.Time
	// start is what all moments count from.
	start time.Time

	// Every request asks whether an entry is usable, so that takes no lock.

	// unreachable tells that the last look failed.
	unreachable atomic.Bool
	// freshUntil is the moment until which entries are usable, as a time.Duration.
	freshUntil atomic.Int64

	// mu guards the rest.
	mu sync.Mutex
	// watched is the revision up to which the watch has shown everything; 0 while
	// there is none.
	watched uint64
	// confirmed is the last moment at which it is known to have shown everything;
	// negative while there is none.
	confirmed time.Duration
	// behind are the looks that the watch has not caught up with, in the order of
	// their answers.
	behind []probe
	// reached is when the last look that was answered began; negative while there is
	// none.
	reached time.Duration
	// ended is when a watch was last ended because it hung.
	ended time.Duration
}

// probe is one look at the system namespace: some time between asked and answered it had
// this revision.
type probe struct {
	started, finished time.Duration
	revision          uint64
}

// init sets a trust up that has nothing yet to rest on.
func (t *freshness) init(freshFor time.Duration, now func() time.Time) {
	t.freshFor, t.now, t.start = freshFor, now, now()
	t.confirmed, t.reached, t.ended = -1, -1, -stallTimeout
	t.freshUntil.Store(-1)
}

// elapsed is the time since start.
func (t *freshness) elapsed() time.Duration { return t.now().Sub(t.start) }

// usable reports whether an entry may be given out as it is.
func (t *freshness) usable(f cacheResult) bool {
	if !f.known {
		return false
	}
	if !f.stale && int64(t.elapsed()) <= t.freshUntil.Load() {
		return true
	}
	// That a record does not exist is not held for true any longer: a caller
	// can try again, but is misled by a wrong no.
	return t.unreachable.Load() && f.value != nil
}

// delivered notes how far the watch is.
func (t *freshness) delivered(revision uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.watched = revision
	t.update()
}

// succeeded notes that a look that began at a moment found a revision. It tells
// whether the system shard could not be reached before.
func (t *freshness) succeeded(started time.Duration, revision uint64) (again bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	l := probe{started: started, finished: t.elapsed(), revision: revision}
	if len(t.behind) == pendingProbesMax {
		// The first of them is long overdue, so memory is not used, and will not be
		// before the watch has shown the last one.
		t.behind[pendingProbesMax-1] = l
	} else {
		t.behind = append(t.behind, l)
	}
	t.update()
	before := t.reached
	t.reached = max(t.reached, started)
	return t.unreachable.Swap(false) && before >= 0
}

// failed notes that a look that began at a moment was not answered. It reports whether
// that is news: not if one that began later was answered, or none ever was, because a
// node that starts asks before there is anybody to answer.
func (t *freshness) failed(started time.Duration) (news bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return started > t.reached && !t.unreachable.Swap(true) && t.reached >= 0
}

// update needs mu.
func (t *freshness) update() {
	waiting := t.behind[:0]
	for _, l := range t.behind {
		if l.revision > t.watched {
			waiting = append(waiting, l)
		} else {
			t.confirmed = max(t.confirmed, l.started)
		}
	}
	t.behind = waiting
	until := time.Duration(-1)
	if t.confirmed >= 0 {
		until = t.confirmed + t.freshFor
		if len(t.behind) > 0 {
			until = min(until, t.behind[0].finished+watchLagMax)
		}
	}
	t.freshUntil.Store(int64(until))
}

// stalled reports whether the watch has not shown for too long what it should have.
// Then the next one is given as long.
func (t *freshness) stalled() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.elapsed()
	if len(t.behind) == 0 || now-max(t.behind[0].finished, t.ended) < stallTimeout {
		return false
	}
	t.ended = now
	return true
}
