package host

import (
	"slices"
	"sync"
	"time"
)

// Raft never deposes a leader whose syncs take less than the election timeout, even if they are slow and each read has to wait
// for several of them. Placement therefore moves leadership from a very slow disk to a disk that is not slow. "Slow" and "very
// slow" are different thresholds, so that leadership stays in place if all disks are about equally slow. In that case, a transfer
// would block writes without any benefit.
const (
	// A write is very slow if watchForStalls still finds it pending after verySlowChecks checks, which take a quarter of the
	// election timeout.
	verySlowChecks = stallChecks / 4
	// slowTimeouts is how long a slow write is remembered, measured in election timeouts.
	slowTimeouts = 5
	// avoidTimeouts is how long leadership is kept away from a disk that was very slow, measured in election timeouts. The period
	// is long because a disk without leaders may look fast only because it is idle.
	avoidTimeouts = 30
)

// slowWrites records the recent slow writes to a replica's log.
type slowWrites struct {
	electionTimeout time.Duration

	mu   sync.Mutex
	last time.Time
	// verySlowAt has the times of the last very slow writes, oldest first. Several are required, because a single very slow write
	// says little about a disk.
	verySlowAt [3]time.Time
	avoidUntil time.Time
	// slowAt is like verySlowAt for slow writes. A write that hangs counts repeatedly.
	slowAt [3]time.Time
}

// observe records that a write to the log is still pending after the given number of checks by watchForStalls.
func (w *slowWrites) observe(checks int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if checks == 1 || checks >= stallChecks {
		copy(w.slowAt[:], w.slowAt[1:])
		w.slowAt[len(w.slowAt)-1] = time.Now()
	}
	if w.last = time.Now(); checks != verySlowChecks {
		return
	}
	copy(w.verySlowAt[:], w.verySlowAt[1:])
	w.verySlowAt[len(w.verySlowAt)-1] = w.last
	if w.recent(w.verySlowAt[0]) {
		w.avoidUntil = w.last.Add(avoidTimeouts * w.electionTimeout)
	}
}

func (w *slowWrites) recent(at time.Time) bool {
	return time.Since(at) < slowTimeouts*w.electionTimeout
}

// slow reports whether a recent write was slow, which means that two consecutive checks by watchForStalls found it pending.
func (w *slowWrites) slow() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.recent(w.last)
}

// verySlow reports whether several recent writes were very slow.
func (w *slowWrites) verySlow() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.recent(w.verySlowAt[0])
}

func (w *slowWrites) avoided() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.recent(w.last) || time.Now().Before(w.avoidUntil)
}

func (w *slowWrites) repeated() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.recent(w.slowAt[0])
}

// HasRepeatedSlowWrites reports whether several recent writes to a Raft log were slow. Unlike HasSlowDisk, it ignores a single outlier.
func (l *leadership) HasRepeatedSlowWrites() bool {
	return slices.ContainsFunc(l.running(), func(s *shard) bool { return s.disk.slowWrites.repeated() })
}

// HasSlowDisk reports whether other nodes should not hand leadership to this node, because its Raft log is or was recently slow.
func (l *leadership) HasSlowDisk() bool {
	return slices.ContainsFunc(l.running(), func(s *shard) bool { return s.disk.slowWrites.avoided() })
}

// SyncTime returns the typical duration of the recent syncs of the Raft log, or 0 if there were too few.
func (l *leadership) SyncTime() time.Duration { return l.engine.SyncTime() }

// silenceMax returns how long a leader can go without a response from a working follower. The limit is higher if the leader's own
// disk is slow, because the leader sends heartbeats only between syncs.
func (s *shard) silenceMax() time.Duration {
	if s.disk.slowWrites.slow() {
		return s.disk.slowWrites.electionTimeout
	}
	return s.served.silenceMax
}
