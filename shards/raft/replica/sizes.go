package replica

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// A namespace below these sizes is left out of its tenant's totals, so that small namespaces use no memory.
const (
	sizedBytesMin  = 32 << 10
	sizedLeasesMin = 8
)

// TenantSize is the sum of a tenant's namespaces on one replica.
type TenantSize struct {
	Tenant machine.TenantKey
	// Namespace is one of the namespaces.
	Namespace                         tenancy.NamespaceID
	StoredBytes, HistoryBytes, Leases uint64
	// KeyBytes is the length of the live keys. WrittenBytes is what the tenant has recently written. See recentWrites.
	KeyBytes, WrittenBytes uint64
	// Purging is the number of namespaces whose compacted history is not purged yet.
	Purging int
	// Changes increases whenever the size of one of the namespaces is updated.
	Changes uint64
}

// Sizes adds up a replica's namespaces by tenant. It is not part of the replicated state, and is safe for concurrent use.
type Sizes struct {
	mu       sync.Mutex
	byID     map[tenancy.NamespaceID]machine.Size
	byTenant map[machine.TenantKey]*tenantSizes
	// written survives a load of the replica, as the files do that it accounts for.
	written recentWrites
	// incomplete holds the namespaces whose tenant is unknown, or whose history is not counted.
	incomplete map[tenancy.NamespaceID]bool
	// updated holds the namespaces that have changed since the replica was loaded, so that Scan does not overwrite their sizes
	// with older values. It is nil once Scan has finished. loads counts the loads of the replica.
	updated map[tenancy.NamespaceID]bool
	loads   int
	// version increases whenever a sum may have changed.
	version uint64
}

type tenantSizes struct {
	TenantSize
	namespaces map[tenancy.NamespaceID]bool
}

func (s *Sizes) reset() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byID, s.byTenant = make(map[tenancy.NamespaceID]machine.Size), make(map[machine.TenantKey]*tenantSizes)
	s.incomplete, s.updated = make(map[tenancy.NamespaceID]bool), make(map[tenancy.NamespaceID]bool)
	s.loads++
	s.version++
}

// Scan adds the stored namespaces, if that has not happened since the replica was loaded. It calls read, which must pass the size of
// each namespace to its argument.
func (s *Sizes) Scan(read func(add func(machine.Size)) error) error {
	s.mu.Lock()
	loads, needed := s.loads, s.updated != nil
	s.mu.Unlock()
	if !needed {
		return nil
	}
	err := read(func(size machine.Size) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.loads == loads && !s.updated[size.Namespace] {
			s.set(size, 0)
		}
	})
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil && s.loads == loads {
		s.updated = nil
	}
	return err
}

// Version returns a number that increases whenever the result of Tenants changes, other than by the passing of time.
func (s *Sizes) Version() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.version
}

// Tenants returns the sums, in no particular order.
func (s *Sizes) Tenants() []TenantSize {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := make([]TenantSize, 0, len(s.byTenant))
	for _, t := range s.byTenant {
		if !t.namespaces[t.Namespace] {
			for t.Namespace = range t.namespaces {
				break
			}
		}
		list = append(list, t.TenantSize)
	}
	return s.written.addTo(list, time.Now())
}

// NamespacesOf returns the namespaces that a tenant's sum includes.
func (s *Sizes) NamespacesOf(tenant machine.TenantKey) []tenancy.NamespaceID {
	s.mu.Lock()
	defer s.mu.Unlock()
	if t := s.byTenant[tenant]; t != nil {
		return slices.Collect(maps.Keys(t.namespaces))
	}
	return nil
}

// Incomplete returns up to most namespaces whose tenant is unknown or whose history is not counted. Each call picks them anew.
func (s *Sizes) Incomplete(most int) (ids []tenancy.NamespaceID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id := range s.incomplete {
		if ids = append(ids, id); len(ids) == most {
			break
		}
	}
	return ids
}

// CountIncomplete returns how many of the given namespaces Incomplete can still return.
func (s *Sizes) CountIncomplete(ids []tenancy.NamespaceID) (count int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range ids {
		if s.incomplete[id] {
			count++
		}
	}
	return count
}

func (s *Sizes) update(sizes []machine.Size) {
	if len(sizes) == 0 {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, size := range sizes {
		if s.updated != nil {
			s.updated[size.Namespace] = true
		}
		s.set(size, 1)
	}
}

func (s *Sizes) set(size machine.Size, changes uint64) {
	id := size.Namespace
	if id <= tenancy.LedgerNamespace { // the cluster's own data is exempt
		return
	}
	if size.WrittenBytes > 0 && size.Tenant != 0 && s.written.add(size, time.Now()) {
		s.version++
	}
	sized := size.StoredBytes+size.HistoryBytes >= sizedBytesMin || size.Leases >= sizedLeasesMin
	if size.Uncounted || sized && size.Tenant == 0 {
		s.incomplete[id] = true
	} else {
		delete(s.incomplete, id)
	}

	old, had := s.byID[id]
	if had || sized {
		s.version++
	}
	if had {
		s.byTenant[old.Tenant].add(old, -1)
	}
	if sized && size.Tenant != 0 {
		t := s.byTenant[size.Tenant]
		if t == nil {
			t = &tenantSizes{TenantSize{Tenant: size.Tenant}, make(map[tenancy.NamespaceID]bool)}
			s.byTenant[size.Tenant] = t
		}
		t.add(size, 1)
		t.Changes += changes
		s.byID[id], t.namespaces[id] = size, true
	} else if had {
		t := s.byTenant[old.Tenant]
		delete(s.byID, id)
		if delete(t.namespaces, id); len(t.namespaces) == 0 {
			delete(s.byTenant, old.Tenant)
		}
	}
}

// add adds a namespace's size if sign is 1, and subtracts it if sign is -1.
func (t *TenantSize) add(size machine.Size, sign int) {
	t.StoredBytes += uint64(sign) * size.StoredBytes
	t.HistoryBytes += uint64(sign) * size.HistoryBytes
	t.KeyBytes += uint64(sign) * size.KeyBytes
	t.Leases += uint64(sign) * size.Leases
	if size.Purging {
		t.Purging += sign
	}
}
