package host

import "github.com/flotillakv/flotilla/tenancy"

// A waitQueue has the waits that are due for a check. It serves tenants round-robin, so that a tenant with many waits does not
// delay the others.
type waitQueue struct {
	waits map[tenancy.TenantID][]*parked
	// order lists the tenants that have waits, starting with the next one to serve.
	order []tenancy.TenantID
}

func (l *waitQueue) empty() bool { return len(l.order) == 0 }

func (l *waitQueue) add(one *parked) {
	if l.waits == nil {
		l.waits = make(map[tenancy.TenantID][]*parked)
	}
	if len(l.waits[one.Tenant]) == 0 {
		l.order = append(l.order, one.Tenant)
	}
	l.waits[one.Tenant] = append(l.waits[one.Tenant], one)
}

// addFirst puts waits in front of their tenant's other waits.
func (l *waitQueue) addFirst(tenant tenancy.TenantID, first []*parked) {
	if len(first) == 0 {
		return
	}
	later := l.waits[tenant]
	if len(later) == 0 {
		l.add(first[0]) // lists the tenant
	}
	l.waits[tenant] = append(first, later...)
}

// take removes and returns at most the given number of waits, with an equal share for each tenant.
func (l *waitQueue) take(most int) (due []*parked) {
	for !l.empty() && len(due) < most {
		share := max(1, (most-len(due))/len(l.order))
		for range len(l.order) {
			tenant := l.order[0]
			l.order = l.order[1:]
			waits := l.waits[tenant]
			n := min(share, most-len(due), len(waits))
			if due = append(due, waits[:n]...); n < len(waits) {
				l.waits[tenant], l.order = waits[n:], append(l.order, tenant)
			} else {
				delete(l.waits, tenant)
			}
			if len(due) == most {
				break
			}
		}
	}
	if l.empty() {
		l.waits, l.order = nil, nil // release the memory of a large burst
	}
	return due
}
