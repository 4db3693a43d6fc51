package forward

import (
	"context"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/shards/procedures/queue/pushrules"
)

// probeMaxMS is shorter than in the cluster, because developers restart their servers often.
const probeMaxMS = 2000

// A throttle limits the concurrent requests according to the receiver's health.
type throttle struct {
	began time.Time
	ended chan struct{}

	mu      sync.Mutex
	running uint32
	health  pushrules.Health
}

func newThrottle(concurrency int) *throttle {
	return &throttle{began: time.Now(), ended: make(chan struct{}, 1), health: pushrules.Health{Concurrency: uint32(concurrency)}}
}

// await waits until requests may start, and returns their number. It returns 0 if ctx is done.
func (t *throttle) await(ctx context.Context) int {
	for ctx.Err() == nil {
		t.mu.Lock()
		now := t.now()
		free, next := t.health.Free(now, t.running), t.health.NextMS(now, t.running)
		t.mu.Unlock()
		if free > 0 {
			return int(free)
		}
		var released <-chan time.Time
		if next > now {
			released = time.After(time.Duration(next-now) * time.Millisecond)
		}
		select {
		case <-ctx.Done():
		case <-t.ended:
		case <-released:
		}
	}
	return 0
}

// begin counts a message until end is called, and reports whether its request may start.
func (t *throttle) begin() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	allowed := t.health.Free(t.now(), t.running) > 0
	if t.running++; allowed {
		t.health.Start(t.now(), probeMaxMS)
	}
	return allowed
}

func (t *throttle) end() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.running--
	select {
	case t.ended <- struct{}{}:
	default:
	}
}

// observe records a result, and returns the receiver's new health.
func (t *throttle) observe(result pushrules.Result) pushrules.Health {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.health.Observe(t.now(), result)
	return t.health
}

// now is the clock for pushrules.
func (t *throttle) now() uint64 { return 1 + ms(time.Since(t.began)) }

// ms rounds up to milliseconds.
func ms(d time.Duration) uint64 { return uint64((d + time.Millisecond - 1).Milliseconds()) }
