package raftlog

import (
	"slices"
	"sync"
	"time"

	"github.com/lni/dragonboat/v4/raftio"
)

const (
	// At most one sync per syncSampleInterval is recorded. Otherwise, a moment of fast syncs would outnumber seconds of slow ones.
	syncSampleInterval = 500 * time.Millisecond
	syncWindow         = 10 * time.Second
	syncSamplesMin     = 3
)

// syncTimes samples the durations of a store's syncs. It has its own lock, so that it can be read during a sync.
type syncTimes struct {
	mu      sync.Mutex
	newest  int
	samples [syncWindow / syncSampleInterval]struct {
		ended time.Time
		took  time.Duration
	}
}

func (t *syncTimes) record(began time.Time) {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	if now.Sub(t.samples[t.newest].ended) >= syncSampleInterval {
		t.newest = (t.newest + 1) % len(t.samples)
		t.samples[t.newest].ended, t.samples[t.newest].took = now, now.Sub(began)
	}
}

func (t *syncTimes) appendRecent(times []time.Duration) []time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, s := range &t.samples {
		if time.Since(s.ended) < syncWindow {
			times = append(times, s.took)
		}
	}
	return times
}

// SyncTime returns the median duration of the recent syncs, which is at least a microsecond. It returns 0 if there were too few.
func SyncTime(db raftio.ILogDB) time.Duration {
	var times []time.Duration
	all, _ := db.(logs)
	for _, s := range all {
		times = s.syncTimes.appendRecent(times)
	}
	if len(times) < syncSamplesMin {
		return 0
	}
	slices.Sort(times)
	return max(times[(len(times)-1)/2], time.Microsecond)
}
