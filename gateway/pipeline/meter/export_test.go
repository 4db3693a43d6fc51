package meter

import (
	"context"

	"github.com/flotillakv/flotilla/tenancy"
)

// FlushNow does the periodic write of usage to the ledger.
func FlushNow(ctx context.Context, m *Meter) error { return m.ledger.flush(ctx) }

// HomeOf returns the node that holds a tenant's token buckets.
func HomeOf(m *Meter, tenant tenancy.TenantID) string { return m.nodes.now().home(tenant) }

// Sizes returns three counts for a meter: the tenants that it tracks, the tenants whose cluster-wide token buckets it holds, and the
// tenants whose tokens it refills at each tick.
func Sizes(m *Meter) (tenants, homes, active int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return int(m.tenantsN.Load()), int(m.homesN.Load()), len(m.active)
}

// Lease switches a tenant to spending prefetched rate limit tokens, and gives it a practically unlimited number of them.
func Lease(a *Tenant) {
	a.begin()
	a.leased.Store(true)
	a.direct.Store(nil)
	for _, l := range []*lane{&a.requests, &a.bytes} {
		l.idle.Store(false)
		l.limit.Store(1 << 62)
	}
}
