package totals

import (
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// historyMin is the history that is always kept. Kubernetes compacts every five minutes, to the revision of five minutes before.
	historyMin = 10 * time.Minute
	// slowedBytesMin is the lowest rate in bytes per second to which a tenant is slowed.
	slowedBytesMin = 16 << 10
)

// usage is a tenant's usage of its totals.
type usage struct {
	stored, history, leases uint64
	// leaders is the number of nodes that lead a shard on which the tenant has data.
	leaders uint64
}

func exceeds(used uint64, limit int) bool { return limit > 0 && used >= uint64(limit) }

func reached(limit string, value uint64) *internalv1.ReachedLimit {
	return &internalv1.ReachedLimit{Limit: limit, Value: value}
}

// restraint returns what a tenant's totals require on all shards. shortest is set if its history cannot be shortened any further.
func (u usage) restraint(limits *tenancy.Limits, shortest bool) (r host.Restraint) {
	if exceeds(u.stored, limits.TotalStoredBytesMax) {
		r.NoGrowth = reached(tenancy.LimitTotalStored, uint64(limits.TotalStoredBytesMax))
	}
	if exceeds(u.leases, limits.TotalLeasesMax) {
		r.NoLeases = reached(tenancy.LimitTotalLeases, uint64(limits.TotalLeasesMax))
	}
	// Shortening may be blocked, so a tenant that is far over its budget is slowed in any case.
	budget := uint64(limits.TotalHistoryBytesMax)
	if exceeds(u.history, limits.TotalHistoryBytesMax) && (shortest || u.history >= budget+budget/4) {
		// At first, the tenant may write its budget once per historyMin. A write can leave more history than its own size, so the
		// rate falls as the history approaches twice the budget.
		r.Slowed, r.BytesPerSecond = reached(tenancy.LimitTotalHistory, budget), u.rate(2*budget-min(2*budget, u.history))
	}
	return r
}

// rate returns this node's part of the rate at which the given bytes last for historyMin.
func (u usage) rate(bytes uint64) uint64 {
	return max(bytes/uint64(historyMin.Seconds())/max(u.leaders, 1), slowedBytesMin)
}

// onShortDisk returns the restraint for a shard that has a replica on a disk that the tenant fills.
func (u usage) onShortDisk(r host.Restraint, shortage *internalv1.DiskShortage) host.Restraint {
	if !shortage.GetStopsGrowth() {
		return r
	}
	r.NoGrowth = reached(tenancy.LimitDiskShare, shortage.GetShareBytes())
	var rate uint64
	if shortage.GetHeadroomBytes() > 0 {
		rate = u.rate(shortage.GetHeadroomBytes())
	}
	if r.Slowed == nil || rate < r.BytesPerSecond {
		r.Slowed, r.BytesPerSecond = r.NoGrowth, rate
	}
	return r
}
