package pacing

import "time"

// A Bucket is a token bucket that measures tokens by the time they take to refill. Costs with different rates can therefore share
// a bucket. To allow a burst, admit work while Debt is below the cost of that burst. The debt has no upper limit.
//
// The zero value is a full bucket. Callers must do their own locking.
type Bucket struct{ fullAt time.Time }

// Debt returns the time until the bucket is full again.
func (b *Bucket) Debt(now time.Time) time.Duration { return max(b.fullAt.Sub(now), 0) }

// Spend adds cost to the debt. It returns the earlier debt, which is how long to wait if no burst is allowed.
func (b *Bucket) Spend(cost time.Duration, now time.Time) time.Duration {
	debt := b.Debt(now)
	b.fullAt = now.Add(debt + cost)
	return debt
}
