package host

import (
	"context"
	"time"

	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/host/internal/share"
	"github.com/flotillakv/flotilla/tenancy"
)

// Owners is a function that looks up the tenants of namespaces. It omits those that it cannot look up in time.
type Owners func(ctx context.Context, namespaces []tenancy.NamespaceID) map[tenancy.NamespaceID]tenancy.TenantID

// SetOwners sets the function with which the work of timers is attributed to tenants.
func (sm *stateMaintenance) SetOwners(owners Owners) { sm.owners.Store(&owners) }

// chargeBackground is called on the apply goroutine for an expiry command that has left work for the next command. It debits the
// work from the tenants' shares of the shard, and returns how long the next command must wait. A backlog of timers gets half of
// the shard's time while there are requests to serve. Expired leases wait only after a lease that was too large for one slice, and only
// if the node has other tenants.
func (sm *stateMaintenance) chargeBackground(s *shard, response *internalv1.ExpireLeasesResponse) (pause time.Duration) {
	var units uint64
	for _, w := range response.GetWork() {
		units += w.GetUnits()
	}
	unitTime := s.replica.Effort().UnitTime
	pause = time.Duration(units) * unitTime
	if sm.serving.scans.shared() {
		select {
		case sm.charges <- backgroundCharge{s, response.GetWork(), unitTime}:
		default:
		}
	}
	largeLease := units >= share.EntryEffort && sm.serving.scans.shared()
	if response.GetLeases() > 0 && !largeLease || !sm.serving.scans.shared() && !s.proposer.queue.active() {
		return 0
	}
	if s.store.Congested(0) {
		return min(congestedBackoff*pause, congestedBackoff*leaseInterval)
	}
	return min(pause, leaseInterval)
}

// congestedBackoff multiplies the pause between expiry commands while the store is congested. Leases still expire within a second.
const congestedBackoff = 4

// backgroundCharge is the work of one expiry command, before its tenants are known.
type backgroundCharge struct {
	shard    *shard
	work     []*internalv1.NamespaceWork
	unitTime time.Duration
}

// backgroundChargesMax limits the charges that wait for the catalog. Further charges are dropped.
const backgroundChargesMax = 64

// attributeCharges looks up the tenants of queued charges, until ctx is done.
func (sm *stateMaintenance) attributeCharges(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case charge := <-sm.charges:
			if owners := sm.owners.Load(); owners != nil {
				charge.attribute(ctx, *owners)
			}
		}
	}
}

func (c backgroundCharge) attribute(ctx context.Context, owners Owners) {
	ctx, cancel := context.WithTimeout(ctx, termsWait)
	defer cancel()
	namespaces := make([]tenancy.NamespaceID, len(c.work))
	for i, w := range c.work {
		namespaces[i] = tenancy.NamespaceID(w.GetNamespaceId())
	}
	tenants := owners(ctx, namespaces)
	for i, w := range c.work {
		if tenant, ok := tenants[namespaces[i]]; ok {
			c.shard.proposer.queue.chargeBackground(tenant, int(w.GetUnits()), time.Duration(w.GetUnits())*c.unitTime)
		}
	}
}
