package watch

import (
	"sync/atomic"

	"github.com/flotillakv/flotilla/shards/fair"
)

// amount is the bytes of one kind that a tenant has, and that all tenants have.
type amount struct {
	own atomic.Int64
	all *atomic.Int64
}

func (a *amount) Load() int64 { return a.own.Load() }

// Add counts bytes, which may be negative, and returns what the tenant has then.
func (a *amount) Add(bytes int64) int64 {
	a.all.Add(bytes)
	return a.own.Add(bytes)
}

// capacityTenants is the total capacity, in multiples of the tenant limit.
const capacityTenants = 4

// most returns a tenant's share of the free capacity, up to tenantMax. The total is tenantMax times
// capacityTenants. It is negative if nothing is free.
func (a *amount) most(tenantMax int64) int64 {
	capacity := capacityTenants * tenantMax
	free := capacity - a.all.Load()
	if free <= 0 {
		return -1
	}
	return min(tenantMax, int64(fair.Share(int(free), int(capacity))))
}
