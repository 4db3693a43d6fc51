package forward

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/internal/webhook"
)

const (
	// suspectsMax is the number of different messages that must fail in a row before the receiver counts as down.
	suspectsMax = 3
	// probeEvery does not grow as it does in the cluster, because developers restart their servers often.
	probeEvery = 2 * time.Second
)

// A throttle limits the concurrent requests according to the receiver's health.
type throttle struct {
	concurrency int
	ended       chan struct{}

	mu              sync.Mutex
	running, window int
	suspects        []uint64
	down            bool
	// heldUntil is the earliest time of the next request. heldBy is the last message whose Retry-After applied to all.
	heldUntil time.Time
	heldBy    uint64
}

func newThrottle(concurrency int) *throttle {
	return &throttle{concurrency: concurrency, window: concurrency, ended: make(chan struct{}, 1)}
}

// await waits until requests may start, and returns their number. It returns 0 if ctx is done.
func (t *throttle) await(ctx context.Context) int {
	for ctx.Err() == nil {
		t.mu.Lock()
		free, held := t.limit()-t.running, time.Until(t.heldUntil)
		t.mu.Unlock()
		var released <-chan time.Time
		if held > 0 {
			released = time.After(held)
		} else if free > 0 {
			return free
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
	t.running++
	return t.running <= t.limit() && time.Until(t.heldUntil) <= 0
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

// observe records the result for a message, and reports whether the receiver is down.
func (t *throttle) observe(id uint64, result webhook.Result) (down bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch result.Outcome {
	case webhook.Unreachable:
		t.down = true
	case webhook.Throttled, webhook.NoResponse:
		if result.RetryAfter > 0 && t.heldBy != id { // one message must not hold the others repeatedly
			t.heldBy = id
			t.hold(result.RetryAfter)
		}
		if len(t.suspects) < suspectsMax && !slices.Contains(t.suspects, id) {
			t.suspects, t.window = append(t.suspects, id), (t.window+1)/2
		}
		t.down = len(t.suspects) == suspectsMax
	default:
		t.suspects, t.down, t.window = nil, false, min(t.window+1, t.concurrency)
	}
	if t.down {
		t.hold(probeEvery)
	}
	return t.down
}

func (t *throttle) limit() int {
	if t.down {
		return 1
	}
	return t.window
}

func (t *throttle) hold(d time.Duration) {
	t.heldUntil = time.Now().Add(max(d, time.Until(t.heldUntil)))
}
