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

// crew is those who use a namespace at once until they are stopped, and what went wrong for them.
type crew struct {
	spaces  []*flotilla.Namespace // of clients that begin with one node each
	seed    uint64
	began   time.Time
	limiter *rate.Limiter   // nil if they go as fast as they can
	halted  context.Context //nolint:containedctx // it ends when they are stopped
	halt    context.CancelFunc
	stopped atomic.Bool

	mu       sync.Mutex // also for what they see
	err      error
	failures int
}

func (s Stage) crew() *crew {
	c := &crew{seed: s.Seed, began: time.Now()}
	if s.Rate > 0 {
		c.limiter = rate.NewLimiter(rate.Limit(s.Rate), callsOfTurn)
	}
	for _, client := range s.Target.clients {
		c.spaces = append(c.spaces, client.Namespace(s.Namespace))
	}
	return c
}

// now is the time since the start, in nanoseconds.
func (c *crew) now() int64 { return time.Since(c.began).Nanoseconds() }

// goesOn waits until so many more calls may be made, and reports whether nobody has stopped them.
func (c *crew) goesOn(ctx context.Context, calls int) bool {
	c.pace(ctx, calls)
	return !c.stopped.Load() && ctx.Err() == nil
}

// pace waits until so many more calls may be made. Once they are stopped what was begun ends at full speed.
func (c *crew) pace(ctx context.Context, calls int) {
	if c.limiter == nil {
		return
	}
	select {
	case <-time.After(c.limiter.ReserveN(time.Now(), calls).Delay()):
	case <-c.halted.Done():
	case <-ctx.Done():
	}
}

// stop has them begin nothing more.
func (c *crew) stop() {
	c.stopped.Store(true)
	c.halt()
}

// fail stops all of them.
func (c *crew) fail(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.failures++; c.failures <= seenMax || isViolation(err) && !isViolation(c.err) {
		c.err = errors.Join(c.err, err)
	}
	c.stop()
}

// failure is what went wrong so far.
func (c *crew) failure() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.err
}

// receive waits a second for up to so many messages, and tells when it has asked and was answered.
func (c *crew) receive(ctx context.Context, from *flotilla.Queue, most int, visibility time.Duration) (got []*flotilla.Message, asked, answered int64) {
	waiting, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	asked = c.now()
	got, err := from.Receive(waiting, &flotilla.ReceiveOptions{Max: most, Visibility: visibility})
	if err != nil && waiting.Err() == nil && !passes(err) {
		c.fail(fmt.Errorf("receive from %s: %w", from.Name(), err))
	}
	return got, asked, c.now()
}

// chance is a source of random numbers that no other one of them has.
func (c *crew) chance(number int) *rand.Rand {
	return rand.New(rand.NewPCG(c.seed, uint64(number))) //nolint:gosec // it chooses calls, and guards nothing
}

// setQueue gives a queue its settings.
func (c *crew) setQueue(ctx context.Context, name string, settings flotilla.QueueSettings) {
	for c.goesOn(ctx, 1) {
		err := c.spaces[0].Queue(name).Set(ctx, settings)
		if err == nil {
			return
		}
		if !passes(err) {
			c.fail(fmt.Errorf("set up the queue %s: %w", name, err))
		}
	}
}
