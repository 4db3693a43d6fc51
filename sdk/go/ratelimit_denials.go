package flotilla

import (
	"hash/maphash"
	"math"
	"sync"
	"time"
)

const (
	// denialAgeMax limits how long another client's refund or reset can go unnoticed.
	denialAgeMax = time.Second
	// denialsMax limits the denials that a client remembers.
	denialsMax = 4096
)

// A denialCache remembers the last denial of each bucket, so that a flood of denied requests does not use up the
// tenant's own request rate.
type denialCache struct {
	seed maphash.Seed

	mu      sync.Mutex
	denials map[bucketID]denial
	// refills counts refunds and resets, by the hash of their bucket. A denial is stale if the count changed while
	// its check was in flight.
	refills [256]uint32
}

type bucketID struct{ namespace, name string }

// A bucketCheck is one call of RateLimiter.Check, with defaults applied.
type bucketCheck struct {
	bucket bucketID
	limit  RateLimit
	cost   uint32

	// These are set by denialCache.begin.
	started time.Time
	refills uint32
}

// A denial expires relative to the start of its check, and counts down from the response. The server decided between
// those times, so the cache neither denies for too long nor suggests a retry too early.
type denial struct {
	check    bucketCheck
	result   RateLimitResult
	received time.Time
}

func newDenialCache() *denialCache {
	return &denialCache{seed: maphash.MakeSeed(), denials: make(map[bucketID]denial)}
}

// begin records the start of a check. It returns a remembered denial that applies to the check, or nil.
func (c *denialCache) begin(check *bucketCheck) *RateLimitResult {
	c.mu.Lock()
	defer c.mu.Unlock()
	check.started, check.refills = time.Now(), *c.refillsOf(check.bucket)
	return c.find(check, denialAgeMax)
}

// pending returns a denial of any age whose retry time has not come, or nil. It decides a check that the server could not.
func (c *denialCache) pending(check bucketCheck) *RateLimitResult {
	c.mu.Lock()
	defer c.mu.Unlock()
	check.started = time.Now()
	return c.find(&check, math.MaxInt64)
}

// allowed discards a denial that an allowed check has disproved.
func (c *denialCache) allowed(check bucketCheck) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if d, ok := c.denials[check.bucket]; ok && d.check.limit.Period == check.limit.Period && d.received.Before(check.started) {
		delete(c.denials, check.bucket)
	}
}

func (c *denialCache) find(check *bucketCheck, ageMax time.Duration) *RateLimitResult {
	d, ok := c.denials[check.bucket]
	if !ok {
		return nil
	}
	age := check.started.Sub(d.check.started)
	if age >= d.result.RetryAfter {
		delete(c.denials, check.bucket)
		return nil
	}
	// A cost above the burst is invalid, which the server must report.
	if age >= ageMax || check.limit != d.check.limit || check.cost < d.check.cost || check.cost > check.limit.Burst {
		return nil
	}
	return d.repeat(check)
}

// remember stores the denial of a check. If the cache is full, it evicts an arbitrary denial.
func (c *denialCache) remember(check bucketCheck, result RateLimitResult) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if check.refills != *c.refillsOf(check.bucket) {
		return
	}
	if _, replaces := c.denials[check.bucket]; !replaces && len(c.denials) >= denialsMax {
		for bucket := range c.denials {
			delete(c.denials, bucket)
			break
		}
	}
	c.denials[check.bucket] = denial{check: check, result: result, received: time.Now()}
}

// forget discards a bucket's denial, and the denials of its checks in flight.
func (c *denialCache) forget(bucket bucketID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.denials, bucket)
	*c.refillsOf(bucket)++
}

func (c *denialCache) refillsOf(bucket bucketID) *uint32 {
	return &c.refills[maphash.Comparable(c.seed, bucket)%uint64(len(c.refills))]
}

// repeat adjusts the denial to the time and cost of a later check.
func (d denial) repeat(check *bucketCheck) *RateLimitResult {
	age := check.started.Sub(d.received)
	result := &RateLimitResult{Remaining: d.result.Remaining, RetryAfter: d.result.RetryAfter - age, ResetAfter: d.result.ResetAfter - age}
	extra := math.Ceil(float64(check.cost-d.check.cost) * float64(check.limit.Period) / float64(check.limit.Rate))
	// A full bucket covers any cost. That bound also prevents an overflow.
	if extra < float64(result.ResetAfter-result.RetryAfter) {
		result.RetryAfter += time.Duration(extra)
	} else {
		result.RetryAfter = result.ResetAfter
	}
	return result
}
