package route

import (
	"maps"
	"sync/atomic"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// callCounts has a counter per shard. The map is copied to add a shard, so counting needs no lock.
type callCounts = map[shards.ShardID]*atomic.Uint64

// count records calls that are faster on the shard's leader. It ignores the platform's own calls.
func (r *Router) count(shard shards.ShardID, tenant tenancy.TenantID, calls int) {
	if r.cfg.Remote == nil || tenant == tenancy.SystemTenant {
		return
	}
	for {
		counts := r.calls.Load()
		if counter := (*counts)[shard]; counter != nil {
			counter.Add(uint64(calls))
			return
		}
		extended := maps.Clone(*counts)
		extended[shard] = new(atomic.Uint64)
		r.calls.CompareAndSwap(counts, &extended)
	}
}

// CallCounts returns how many writes and linearizable reads of tenants have arrived at this node, by shard ID.
// Placement uses the counts to move leaders to their callers.
func (r *Router) CallCounts() map[uint64]uint64 {
	counts := make(map[uint64]uint64)
	for shard, counter := range *r.calls.Load() {
		counts[uint64(shard)] = counter.Load()
	}
	return counts
}
