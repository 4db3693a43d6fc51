package pacing

import (
	"cmp"
	"math"
	"math/rand/v2"
	"time"
)

// A Backoff describes delays that double from First up to Max. It has no state: the caller keeps either a count for Delay, or the
// previous delay for Next, and resets the backoff by setting that to 0.
type Backoff struct {
	First time.Duration
	// Max takes precedence over First. 0 means no limit.
	Max time.Duration
}

// Delay returns the delay that follows n earlier delays. A negative n counts as 0.
func (b Backoff) Delay(n int) time.Duration {
	limit := cmp.Or(b.Max, math.MaxInt64)
	if n = max(n, 0); b.First > limit>>n {
		return limit
	}
	return b.First << n
}

// Next returns the delay that follows the previous one, or the first delay if previous is 0.
func (b Backoff) Next(previous time.Duration) time.Duration {
	if previous <= 0 {
		return b.Delay(0)
	}
	return Backoff{First: previous, Max: b.Max}.Delay(1)
}

// Jitter returns a random duration within 50% of d, so that callers that failed together do not retry together.
func Jitter(d time.Duration) time.Duration { return d/2 + FullJitter(d) }

// FullJitter returns a random duration in [0, d), or 0 if d is not positive.
func FullJitter(d time.Duration) time.Duration {
	return rand.N(max(d, 1)) //nolint:gosec // not security-sensitive
}
