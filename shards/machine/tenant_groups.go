package machine

import "github.com/flotillakv/flotilla/tenancy"

// tenantGroups is a set of namespaces that is ordered by tenant, and then by namespace. Its tenants are values of
// TenantKey.orNamespace.
type tenantGroups struct {
	tenants    idSet // has TenantKey values
	namespaces map[TenantKey]*idSet
	tenantOf   map[tenancy.NamespaceID]TenantKey
}

// addToGroups adds a namespace to a set, under its present tenant.
func (m *Machine) addToGroups(rows Rows, g *tenantGroups, id tenancy.NamespaceID) error {
	tenant, err := m.tenantOf(rows, id)
	if err == nil {
		g.add(id, tenant.orNamespace(id))
	}
	return err
}

func (g *tenantGroups) add(id tenancy.NamespaceID, tenant TenantKey) {
	if g.namespaces == nil {
		g.namespaces, g.tenantOf = make(map[TenantKey]*idSet), make(map[tenancy.NamespaceID]TenantKey)
	}
	if g.namespaces[tenant] == nil {
		g.namespaces[tenant] = new(idSet)
		g.tenants.add(tenancy.NamespaceID(tenant))
	}
	g.namespaces[tenant].add(id)
	g.tenantOf[id] = tenant
}

// remove reports whether the namespace was in the set.
func (g *tenantGroups) remove(id tenancy.NamespaceID) bool {
	tenant, ok := g.tenantOf[id]
	if !ok {
		return false
	}
	delete(g.tenantOf, id)
	if g.namespaces[tenant].remove(id); g.namespaces[tenant].count == 0 {
		delete(g.namespaces, tenant)
		g.tenants.remove(tenancy.NamespaceID(tenant))
	}
	return true
}

// regroup is called when a namespace's tenant becomes known.
func (g *tenantGroups) regroup(id tenancy.NamespaceID, tenant TenantKey) {
	if g.remove(id) {
		g.add(id, tenant)
	}
}

func (g *tenantGroups) count() int { return len(g.tenantOf) }

// tenantAfter returns the next tenant, and wraps around after the last. The set must not be empty.
func (g *tenantGroups) tenantAfter(tenant TenantKey) TenantKey {
	return TenantKey(g.tenants.after(tenancy.NamespaceID(tenant)))
}
