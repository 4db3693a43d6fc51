package store

import (
	"sync"
	"sync/atomic"
	"time"
)

// A watch can stall without an error if its replica is partitioned. The catalog detects this with probes, which
// read the revision of the system namespace.
const (
	// ProbeInterval is the time between probes.
	ProbeInterval = 500 * time.Millisecond
	// ProbeTimeout is the time after which the system shard counts as unreachable.
	ProbeTimeout = 2 * time.Second
	// watchLagMax is how long the watch may lag behind a probe before the cache is bypassed.
	watchLagMax = 200 * time.Millisecond
	// stallTimeout is how long it may lag before it is restarted, which costs more than briefly bypassing the
	// cache.
	stallTimeout = time.Second
	// pendingProbesMax limits the probes that the watch has not caught up with.
	pendingProbesMax = 8
)

// Freshness decides whether cached records can be used.
//
// K2: while the system shard is reachable, a cached record is used only within FreshFor of a time at which the
// watch was known to be current, and not while the watch is overdue on a probe. While the shard is unreachable,
// cached records stay in use, and misses use serializable reads.
//
// K3: while the system shard is reachable, a revocation takes effect on all nodes within 2 s, including open
// streams, even if the watch is stalled:
//
//	 500 ms  until the next probe starts, which a slow probe does not delay (probeInterval)
//	 300 ms  for the probe and the read below, including 200 ms until gateway/pipeline/route tries another
//	         replica if the local replica is partitioned
//	 200 ms  until the watch is overdue and requests bypass the cache (watchLagMax)
//	1000 ms  until an open stream checks its credential again, which reads the record
//
// A slow or failed probe says nothing about the watch, so it does not disable the cache. Slower responses extend
// the bound accordingly, up to FreshFor.
type Freshness struct {
	FreshFor time.Duration
	now      func() time.Time
	// start is the origin of all times below.
	start time.Time

	// Every request reads the next two fields, so they need no lock.

	// Unreachable is true if the last probe failed.
	Unreachable atomic.Bool
	// freshUntil is the time.Duration until which entries are usable.
	freshUntil atomic.Int64

	// mu protects the following fields.
	mu sync.Mutex
	// watched is the revision that the watch has reached, initially 0.
	watched uint64
	// confirmed is the last time at which the watch was known to be current, initially negative.
	confirmed time.Duration
	// behind has the probes that the watch has not caught up with, in order of completion.
	behind []probe
	// reached is the start of the last successful probe, initially negative.
	reached time.Duration
	// ended is when a stalled watch was last canceled, or the directory was last loaded.
	ended time.Duration
	// loading is true while the follower loads the directory instead of reading the watch.
	loading bool
}

// probe is a revision that the system namespace had at some time between started and finished.
type probe struct {
	started, finished time.Duration
	revision          uint64
}

// init sets the initial state, in which no entry is fresh.
func (f *Freshness) init(freshFor time.Duration, now func() time.Time) {
	f.FreshFor, f.now, f.start = freshFor, now, now()
	f.confirmed, f.reached, f.ended = -1, -1, -stallTimeout
	f.freshUntil.Store(-1)
}

// Elapsed returns the time since start.
func (f *Freshness) Elapsed() time.Duration { return f.now().Sub(f.start) }

// usable reports whether an entry can be returned without a read.
func (f *Freshness) usable(cached CacheResult) bool {
	if !cached.Known {
		return false
	}
	if !cached.stale && int64(f.Elapsed()) <= f.freshUntil.Load() {
		return true
	}
	// Never use a stale negative entry. A caller can retry an error, but would believe a wrong "not found".
	return f.Unreachable.Load() && cached.Value != nil
}

// Delivered records the position of the watch.
func (f *Freshness) Delivered(revision uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.watched = revision
	f.update()
}

// Succeeded records a successful probe. It reports whether the system shard has become reachable again.
func (f *Freshness) Succeeded(started time.Duration, revision uint64) (again bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	p := probe{started: started, finished: f.Elapsed(), revision: revision}
	if len(f.behind) == pendingProbesMax {
		// The oldest probe is long overdue, so the cache stays bypassed until the watch reaches the newest.
		f.behind[pendingProbesMax-1] = p
	} else {
		f.behind = append(f.behind, p)
	}
	f.update()
	before := f.reached
	f.reached = max(f.reached, started)
	return f.Unreachable.Swap(false) && before >= 0
}

// Failed records a failed probe, and reports whether an outage has just begun. It returns false if a later probe
// has succeeded, or if none has yet, as is normal at startup.
func (f *Freshness) Failed(started time.Duration) (news bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return started > f.reached && !f.Unreachable.Swap(true) && f.reached >= 0
}

// update recomputes freshUntil. It requires mu to be held.
func (f *Freshness) update() {
	waiting := f.behind[:0]
	for _, p := range f.behind {
		if p.revision > f.watched {
			waiting = append(waiting, p)
		} else {
			f.confirmed = max(f.confirmed, p.started)
		}
	}
	f.behind = waiting
	until := time.Duration(-1)
	if f.confirmed >= 0 {
		until = f.confirmed + f.FreshFor
		if len(f.behind) > 0 {
			// Slow disks delay probes and the watch alike. Bypassing the cache would then add seconds to every call.
			oldest := f.behind[0]
			until = min(until, oldest.finished+max(watchLagMax, (oldest.finished-oldest.started)/2))
		}
	}
	f.freshUntil.Store(int64(until))
}

// SetLoading suspends stall detection, or restarts it. On slow disks, loading the directory takes longer than stallTimeout,
// so each new watch would otherwise be canceled before it delivered anything.
func (f *Freshness) SetLoading(loading bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.loading, f.ended = loading, f.Elapsed()
}

// Stalled reports whether the watch has lagged for stallTimeout. If so, it restarts the timeout for the next
// watch.
func (f *Freshness) Stalled() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	now := f.Elapsed()
	if f.loading || len(f.behind) == 0 || now-max(f.behind[0].finished, f.ended) < stallTimeout {
		return false
	}
	f.ended = now
	return true
}
