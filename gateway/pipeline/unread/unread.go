// Package unread limits the memory of responses that clients have not read, across all protocols of a node. It
// also provides the queue for a stream's unsent responses.
package unread

import (
	"sync"
	"sync/atomic"

	"github.com/flotillakv/flotilla/shards/fair"
	"github.com/flotillakv/flotilla/tenancy"
)

// BytesMax limits the unread response bytes of all tenants, on a node that is not short of memory. A tenant gets at
// most a quarter, which fits two of the largest etcd responses. Only clients that stop reading reach it, and their
// streams are closed.
const BytesMax = 1 << 30

// Answers counts the bytes of answers that were not taken, by tenant. A tenant that has
// none, and none that will be counted, costs nothing. Safe for concurrent use.
//
//	N1: all together are at most the bound.
//	N2: what a tenant has keeps to fair.Fits, so that tenants whose callers take
//	    nothing leave room for others, however many they are; but as little as the
//	    16,384th part of the bound each may have while there is any room.
type Answers struct {
	max   int64
	total atomic.Int64

	mu       sync.Mutex
	byTenant map[tenancy.TenantID]*Part
}

// New returns a counter with this byte limit.
func New(bytesMax int) *Answers {
	return &Answers{max: int64(bytesMax), byTenant: make(map[tenancy.TenantID]*Part)}
}

// Open returns the tenant's part. The caller must close it.
func (a *Answers) Open(tenant tenancy.TenantID) *Part {
	a.mu.Lock()
	defer a.mu.Unlock()
	own := a.byTenant[tenant]
	if own == nil {
		own = &Part{answers: a, tenant: tenant}
		a.byTenant[tenant] = own
	}
	own.users++
	return own
}

// small is each tenant's allowance while any space is free.
func (a *Answers) small() int64 { return a.max / 16384 }

// Max returns the limit for all tenants together.
func (a *Answers) Max() int { return int(a.max) }

// Bytes returns the total.
func (a *Answers) Bytes() int { return int(a.total.Load()) }

// A Part is one tenant's usage.
type Part struct {
	answers *Answers
	tenant  tenancy.TenantID
	users   int // guarded by answers.mu

	taking sync.Mutex   // serializes additions
	bytes  atomic.Int64 // never exceeds its share of answers.total
}

// Close releases a reference. Its user must have returned its bytes.
func (c *Part) Close() {
	a := c.answers
	a.mu.Lock()
	defer a.mu.Unlock()
	if c.users--; c.users == 0 {
		delete(a.byTenant, c.tenant)
	}
}

// Take reserves bytes if they fit. Rejected bytes are never counted, even briefly, since that could fail
// other callers.
func (c *Part) Take(bytes int) bool {
	n, a := int64(bytes), c.answers
	c.taking.Lock()
	defer c.taking.Unlock()
	for {
		used, held := a.total.Load(), c.bytes.Load()
		if used+n > a.max || held+n > a.small() && !fair.Fits(int(held), bytes, int(used), int(a.max/4), int(a.max)) {
			return false
		}
		if a.total.CompareAndSwap(used, used+n) {
			c.bytes.Add(n)
			return true
		}
	}
}

// GiveBack counts bytes no more that were taken.
func (c *Part) GiveBack(bytes int) {
	c.bytes.Add(-int64(bytes))
	c.answers.total.Add(-int64(bytes))
}

// Bytes returns the tenant's usage.
func (c *Part) Bytes() int { return int(c.bytes.Load()) }

// Max returns the tenant's current byte limit.
func (c *Part) Max() int {
	a := c.answers
	free := int(a.max - a.total.Load())
	return max(min(free, int(a.small())), min(int(a.max/4), fair.Share(free, int(a.max))))
}

// Full reports whether the tenant has all that it may have.
func (c *Part) Full() bool { return c.bytes.Load() > 0 && int(c.bytes.Load()) >= c.Max() }
