package machine

import (
	"github.com/flotillakv/flotilla/shards/work"
	"github.com/flotillakv/flotilla/tenancy"
)

// A cursor needs many commands to pass a backlog of timers that are due at many different times. While a cursor is behind, each
// command therefore looks up the due timers of other tenants in the timer index, and lists them in TableOverdue. They are listed in
// time order, so W2 holds. The cursor finds nothing left of them when it arrives.

const (
	// lookaheadTimersMax limits the timers that one command lists for a namespace and clock.
	lookaheadTimersMax = 64
	// lookaheadTenantUnits is the work after which a command lists no more of a tenant's namespaces.
	lookaheadTenantUnits = work.SliceUnits / 4
)

// lookAhead spends up to one slice of work on the tenants that have due timers, which take turns.
func (r *timerRun) lookAhead() error {
	m, due := r.m, &r.m.firstTimers.due
	if m.predatesTimerIndex() || m.shard.GetIndexingTimers() {
		return nil
	}
	if err := m.collectDueNamespaces(r.b); err != nil {
		return err
	}
	tenant, limit := TenantKey(m.shard.GetLookaheadTurn()), m.meter.Units()+work.SliceUnits
	for left := due.tenants.count; left > 0 && m.meter.Units() < limit; left-- {
		tenant = due.tenantAfter(tenant)
		if err := r.listAhead(tenant); err != nil {
			return err
		}
	}
	return nil
}

// listAhead lists a tenant's first due timers, unless the tenant is already waiting for a turn.
func (r *timerRun) listAhead(tenant TenantKey) error {
	m, namespaces := r.m, r.m.firstTimers.due.namespaces[tenant]
	ns, limit, checked := tenancy.NamespaceID(0), m.meter.Units()+lookaheadTenantUnits, false
	for left := namespaces.count; left > 0 && m.meter.Units() < limit; left-- {
		ns = namespaces.after(ns)
		if paused, err := m.isResting(r.b, ns); err != nil {
			return err
		} else if paused {
			continue
		}
		for clock := range uint64(len(m.timers)) {
			timers, err := m.dueTimersOf(r.b, namespaceClock{ns, clock}, lookaheadTimersMax)
			if err != nil {
				return err
			}
			if len(timers) > 0 && !checked { // only now do all replicas know that the tenant has a due timer
				checked, m.shard.LookaheadTurn = true, uint64(tenant)
				m.meter.Read(tenantOverdueBytes)
				rows := tenancy.KeysWith(namespaceKey(tenancy.NamespaceID(tenant)))
				if listed, err := keysIn(r.b, TableOverdue, shardRows, rows.Start, rows.End, 1); err != nil || len(listed) > 0 {
					return err
				}
			}
			for _, timer := range timers {
				m.meter.Read(len(timer))
				r.listedAhead[ns] = true
				if err := m.listOverdue(r.b, timer); err != nil {
					return err
				}
			}
		}
	}
	return nil
}
