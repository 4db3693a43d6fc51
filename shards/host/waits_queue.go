package host

import "github.com/flotillakv/flotilla/tenancy"

// A waitQueue is waits to look at. Tenants take turns in it, so that those with many hold up nobody else's.
type waitQueue struct {
	waits map[tenancy.TenantID][]*parked
	// order are the tenants that have some, the next one first.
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

// take takes out so many at most, and as many of each tenant while they have some.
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
		l.waits, l.order = nil, nil // it may have been long
	}
	return due
}
