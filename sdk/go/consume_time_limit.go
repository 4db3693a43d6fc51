package flotilla

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/flotillakv/flotilla/sdk/go/internal/pacing"
)

var (
	// ErrAttemptTimedOut is the cause of a handler's cancellation at QueueSettings.AttemptTimeout. See context.Cause.
	ErrAttemptTimedOut = errors.New("flotilla: the attempt exceeded the queue's time limit")
	// ErrHandlerStuck is passed to ConsumeOptions.OnError if a handler keeps running after ErrAttemptTimedOut.
	ErrHandlerStuck = errors.New("flotilla: the handler keeps running after its time limit, and still occupies a concurrency slot")
)

// stuckAfter is how long a handler has to return after its time limit. A shorter time limit replaces it.
const stuckAfter = 10 * time.Second

// enforceTimeLimit cancels a handler at its time limit, and reports it if it keeps running. Call the result when the handler returns.
func (c *consumer) enforceTimeLimit(ctx context.Context, m *Message, lose context.CancelCauseFunc) (returned func()) {
	if m.AttemptTimeout == 0 {
		return func() {}
	}
	running, returned := context.WithCancel(context.WithoutCancel(ctx))
	c.background.Go(func() {
		if pacing.Sleep(running, time.Until(m.arrived.Add(m.AttemptTimeout))); running.Err() != nil || m.settled.Load() {
			return
		}
		c.mu.Lock()
		delete(c.held, m)
		c.mu.Unlock()
		lose(ErrAttemptTimedOut)
		if pacing.Sleep(running, min(m.AttemptTimeout, stuckAfter)); running.Err() == nil {
			c.report(running, m, ErrHandlerStuck)
		}
	})
	return returned
}

// mayHaveTimedOut reports whether the time limit explains a stale receipt. The server's timer starts before that of the consumer.
func (m *Message) mayHaveTimedOut() bool {
	return m.AttemptTimeout > 0 && time.Since(m.asked) >= m.AttemptTimeout
}

// timeLimitError describes a timed-out attempt. It includes the handler's error, unless that only repeats the cancellation.
func timeLimitError(m *Message, err error) error {
	if err == nil || errors.Is(err, context.Canceled) || errors.Is(err, ErrAttemptTimedOut) {
		return fmt.Errorf("%w of %v", ErrAttemptTimedOut, m.AttemptTimeout)
	}
	return fmt.Errorf("%w of %v: %w", ErrAttemptTimedOut, m.AttemptTimeout, err)
}
