package route

import (
	"sync"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/internal/catchup"
	"github.com/flotillakv/flotilla/internal/network/roundtrip"
)

// forwardedReads records how long other nodes take to serve batches of reads. A node without a replica of a shard has no other
// way to learn that the shard's reads wait for a slow network. The zero value is ready to use.
type forwardedReads struct {
	mu     sync.Mutex
	floors map[readGroup]roundtrip.Floor
}

// observe records a batch that has just been served.
func (f *forwardedReads) observe(group readGroup, took time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.floors == nil {
		f.floors = make(map[readGroup]roundtrip.Floor)
	}
	floor := f.floors[group]
	floor.Observe(took, time.Now())
	f.floors[group] = floor
}

func (f *forwardedReads) roundTrip(group readGroup) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	floor := f.floors[group]
	return floor.Value(time.Now())
}

// readOverlap returns how a pipeline's batches of single-key reads overlap on a slow network.
func (r *Router) readOverlap(group readGroup) (interval time.Duration, batchesMax int) {
	if r.asksLocal(group.shard, group.consistency) {
		return catchup.Overlap(r.cfg.Local, group.shard, group.consistency)
	}
	// A forwarded batch occupies one of the pipeline's read slots until its response arrives. One slot is left for the batches
	// that take longer than the fastest.
	return roundtrip.Interval(r.forwarded.roundTrip(group), readsMax-1), readsMax
}
