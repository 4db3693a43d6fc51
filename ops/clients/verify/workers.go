package verify

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// workerPool is the shared state of the workers that use a namespace concurrently until they are stopped.
type workerPool struct {
	spaces  []*flotilla.Namespace // one client per node; each tries its own node first
	seed    uint64
	began   time.Time
	limiter *rate.Limiter   // nil means unlimited
	halted  context.Context //nolint:containedctx // the stop method cancels this context
	halt    context.CancelFunc
	stopped atomic.Bool

	mu       sync.Mutex // mu also guards the recorded history
	err      error
	failures int
}

func (s Stage) workerPool() *workerPool {
	c := &workerPool{seed: s.Seed, began: time.Now()}
	if s.Rate > 0 {
		c.limiter = rate.NewLimiter(rate.Limit(s.Rate), callsPerClaim)
	}
	for _, client := range s.Target.clients {
		c.spaces = append(c.spaces, client.Namespace(s.Namespace))
	}
	return c
}

// now returns the nanoseconds since the start.
func (c *workerPool) now() int64 { return time.Since(c.began).Nanoseconds() }

// proceed waits for the rate limiter, and reports whether the workers should continue.
func (c *workerPool) proceed(ctx context.Context, calls int) bool {
	c.pace(ctx, calls)
	return !c.stopped.Load() && ctx.Err() == nil
}

// pace waits until the rate limit allows the given number of calls. Once the pool has been stopped, it no longer waits, so that
// the remaining work finishes quickly.
func (c *workerPool) pace(ctx context.Context, calls int) {
	if c.limiter == nil {
		return
	}
	select {
	case <-time.After(c.limiter.ReserveN(time.Now(), calls).Delay()):
	case <-c.halted.Done():
	case <-ctx.Done():
	}
}

// stop prevents the workers from starting new operations.
func (c *workerPool) stop() {
	c.stopped.Store(true)
	c.halt()
}

// fail records an error and stops the workers.
func (c *workerPool) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failures++; c.failures <= seenMax || isViolation(err) && !isViolation(c.err) {
		c.err = errors.Join(c.err, err)
	}
	c.stop()
}

// failure returns the errors so far.
func (c *workerPool) failure() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// receive waits up to a second for messages. It also returns the start and end times of the call.
func (c *workerPool) receive(ctx context.Context, from *flotilla.Queue, most int, visibility time.Duration) (got []*flotilla.Message, asked, answered int64) {
	waiting, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	asked = c.now()
	got, err := from.Receive(waiting, &flotilla.ReceiveOptions{Max: most, Visibility: visibility})
	if err != nil && waiting.Err() == nil && !isTransient(err) {
		c.fail(fmt.Errorf("receive from %s: %w", from.Name(), err))
	}
	return got, asked, c.now()
}

// newRand returns an independent random source for a worker.
func (c *workerPool) newRand(number int) *rand.Rand {
	return rand.New(rand.NewPCG(c.seed, uint64(number))) //nolint:gosec // not used for security
}

// setQueue configures a queue, and retries transient errors.
func (c *workerPool) setQueue(ctx context.Context, name string, settings flotilla.QueueSettings) {
	for c.proceed(ctx, 1) {
		err := c.spaces[0].Queue(name).Set(ctx, settings)
		if err == nil {
			return
		}
		if !isTransient(err) {
			c.fail(fmt.Errorf("set up the queue %s: %w", name, err))
		}
	}
}
