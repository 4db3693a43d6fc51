// Package pacing has the SDK's exponential backoff and cancellable sleep.
package pacing

import (
	"context"
	"math/rand/v2"
	"time"
)

// A Backoff describes delays that double from First up to Max. Max takes precedence over First.
type Backoff struct{ First, Max time.Duration }

// Delay returns the delay that follows n earlier delays. A negative n counts as 0.
func (b Backoff) Delay(n int) time.Duration {
	if n = max(n, 0); b.First > b.Max>>n {
		return b.Max
	}
	return b.First << n
}

// EqualJitter returns a random duration between d/2 and d.
func EqualJitter(d time.Duration) time.Duration { return d/2 + FullJitter(d/2) }

// FullJitter returns a random duration in [0, d), or 0 if d is not positive.
func FullJitter(d time.Duration) time.Duration {
	return rand.N(max(d, 1)) //nolint:gosec // not security-sensitive
}

// Sleep waits for d. It returns false if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) bool { return SleepOrStop(ctx, nil, d) }

// SleepOrStop is like Sleep, but also returns false if stop is closed first.
func SleepOrStop(ctx context.Context, stop <-chan struct{}, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
	case <-stop:
	}
	return false
}
