package store

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/flotillakv/flotilla/internal/pacing"
)

const (
	// compactionBackoff is how long the scheduler waits before it starts another compaction, after a compaction has failed
	// because of a damaged file.
	compactionBackoff = 5 * time.Second
	// statsBackoff is how long Pebble's collector of table statistics waits after it has failed because of a damaged file.
	statsBackoff = 250 * time.Millisecond
)

// scheduler decides when Pebble may start a compaction. It normally allows as many compactions as Pebble asks for, but unlike
// Pebble's own scheduler, it can back off after a failure. By default, Pebble retries failed background work immediately and
// forever, which would keep a CPU and the disk busy while the store is damaged.
type scheduler struct {
	db         pebble.DBForCompaction
	wake, quit chan struct{}
	granter    sync.WaitGroup
	// opening postpones compactions while the database is being opened, because pebble.Open would wait for them to finish.
	opening atomic.Bool

	mu          sync.Mutex // Pebble may hold its own lock when it calls the scheduler
	running     int
	pausedUntil time.Time
}

func newScheduler() *scheduler {
	return &scheduler{wake: make(chan struct{}, 1), quit: make(chan struct{})}
}

// Register implements pebble.CompactionScheduler.
func (s *scheduler) Register(_ int, db pebble.DBForCompaction) {
	s.db = db
	s.granter.Go(func() {
		for {
			select {
			case <-s.quit:
				return
			case <-s.wake:
				s.grant()
			}
		}
	})
}

// Unregister implements pebble.CompactionScheduler.
func (s *scheduler) Unregister() {
	close(s.quit)
	s.granter.Wait()
}

// TrySchedule implements pebble.CompactionScheduler.
func (s *scheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	if s.reserve() {
		return true, s
	}
	// The granter goroutine may have reserved the last slot without needing it. Wake it, so that it checks again for a waiting
	// compaction.
	s.wakeGranter()
	return false, nil
}

// UpdateGetAllowedWithoutPermission implements pebble.CompactionScheduler.
func (s *scheduler) UpdateGetAllowedWithoutPermission() { s.wakeGranter() }

// Started implements pebble.CompactionGrantHandle.
func (*scheduler) Started() {}

// MeasureCPU implements pebble.CompactionGrantHandle.
func (*scheduler) MeasureCPU(pebble.CompactionGoroutineKind) {}

// CumulativeStats implements pebble.CompactionGrantHandle.
func (*scheduler) CumulativeStats(pebble.CompactionGrantHandleStats) {}

// Done implements pebble.CompactionGrantHandle.
func (s *scheduler) Done() {
	s.release()
	s.wakeGranter()
}

// backOff delays the retry of background work that has failed because of a damaged file. If a compaction is running, the caller
// may hold Pebble's lock and must not sleep, so backOff only postpones new compactions. Otherwise the caller is the collector of
// table statistics, which holds no lock, and backOff sleeps.
func (s *scheduler) backOff() {
	s.mu.Lock()
	compacting := s.running > 0
	if compacting && !time.Now().Before(s.pausedUntil) {
		s.pausedUntil = time.Now().Add(compactionBackoff)
		time.AfterFunc(compactionBackoff, s.wakeGranter)
	}
	s.mu.Unlock()
	if !compacting {
		pacing.SleepOrStop(s.quit, statsBackoff)
	}
}

// postpone keeps compactions from starting until the returned function is called.
func (s *scheduler) postpone() (resume func()) {
	s.opening.Store(true)
	return func() {
		s.opening.Store(false)
		s.wakeGranter()
	}
}

// grant starts waiting compactions while there are free slots.
func (s *scheduler) grant() {
	for s.reserve() {
		if waiting, _ := s.db.GetWaitingCompaction(); !waiting || !s.db.Schedule(s) {
			s.release()
			return
		}
	}
}

func (s *scheduler) reserve() bool {
	select {
	case <-s.quit:
		return false
	default:
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.opening.Load() || time.Now().Before(s.pausedUntil) || s.running >= s.db.GetAllowedWithoutPermission() {
		return false
	}
	s.running++
	return true
}

func (s *scheduler) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.running--
}

func (s *scheduler) wakeGranter() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}
