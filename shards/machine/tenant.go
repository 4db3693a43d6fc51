package machine

import (
	"cmp"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// A tenant can have a thousand namespaces on one shard. The machine therefore divides its turns and its memory among tenants first,
// and then among each tenant's namespaces. It learns a namespace's tenant from the first write that carries it. Until then, the
// namespace counts as a tenant of its own.

// A TenantKey identifies a tenant in the log. Its highest bit is set, so it never equals a namespace ID.
type TenantKey uint64

// TenantKeyOf returns a tenant's key. Two tenants with the same key would only share their turns.
func TenantKeyOf(tenant tenancy.TenantID) TenantKey {
	return TenantKey(keyedHash(0, []byte(tenant)) | 1<<63)
}

// orNamespace returns the key under which a namespace of this tenant takes its turns.
func (t TenantKey) orNamespace(id tenancy.NamespaceID) TenantKey { return cmp.Or(t, TenantKey(id)) }

// tenantOf returns a namespace's tenant, or 0 if it is unknown.
func (m *Machine) tenantOf(rows Rows, id tenancy.NamespaceID) (TenantKey, error) {
	if id == shardRows || m.predatesTenants() {
		return 0, nil
	}
	ns, err := m.namespaces.get(rows, id)
	if err != nil {
		return 0, err
	}
	return ns.tenant, nil
}

// learnTenant records a namespace's tenant, which never changes afterwards. It waits for a later command if the namespace has overdue
// timers, because their rows are listed without the tenant.
func (m *Machine) learnTenant(rows Rows, ns *namespace, tenant TenantKey) error {
	if ns.tenant != 0 || tenant>>63 == 0 || m.predatesTenants() {
		return nil
	}
	if m.shard.GetOverdueGroups() > 0 {
		if listed, err := keysIn(rows, TableOverdue, shardRows, namespaceKey(ns.id), namespaceKey(ns.id+1), 1); err != nil || len(listed) > 0 {
			return err
		}
	}
	ns.tenant = tenant
	m.namespaces.touch(ns)
	m.leases.overdue.regroup(ns.id, tenant)
	m.firstTimers.due.regroup(ns.id, tenant)
	m.backlog.purges.regroup(ns.id, tenant)
	return nil
}

// tenantTurnsMax limits ShardState.tenant_turns, which is written with every batch. A tenant without an entry continues with its first
// namespace.
const tenantTurnsMax = 256

// turnOf returns a tenant's entry in ShardState.tenant_turns, or nil.
func turnOf(shard *internalv1.ShardState, tenant TenantKey) *internalv1.TenantTurn {
	if at, found := findTurn(shard, tenant); found {
		return shard.GetTenantTurns()[at]
	}
	return nil
}

// turnToChange is like turnOf, but adds a missing entry.
func turnToChange(shard *internalv1.ShardState, tenant TenantKey) *internalv1.TenantTurn {
	at, found := findTurn(shard, tenant)
	if !found {
		if len(shard.GetTenantTurns()) == tenantTurnsMax {
			shard.TenantTurns, at = nil, 0
		}
		shard.TenantTurns = slices.Insert(shard.TenantTurns, at, &internalv1.TenantTurn{Tenant: uint64(tenant)})
	}
	return shard.GetTenantTurns()[at]
}

// endExpiryTurns forgets the turns of leases and timers, once none is overdue.
func (m *Machine) endExpiryTurns() {
	for _, t := range m.shard.GetTenantTurns() {
		t.LeaseTurn, t.TimerTurn = 0, nil
	}
	m.dropEmptyTurns()
}

func (m *Machine) dropEmptyTurns() {
	m.shard.TenantTurns = slices.DeleteFunc(m.shard.GetTenantTurns(), func(t *internalv1.TenantTurn) bool {
		return t.GetLeaseTurn() == 0 && len(t.GetTimerTurn()) == 0 && t.GetPurgeTurn() == 0
	})
}

func findTurn(shard *internalv1.ShardState, tenant TenantKey) (at int, found bool) {
	return slices.BinarySearchFunc(shard.GetTenantTurns(), uint64(tenant), func(t *internalv1.TenantTurn, key uint64) int {
		return cmp.Compare(t.GetTenant(), key)
	})
}
