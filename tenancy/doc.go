// Package tenancy defines tenants, namespaces, principals, permissions and limits. It reads no clock and does no
// I/O. Package catalog stores the records.
package tenancy

// TenantID names a tenant: [a-z0-9-], 1 to 63 characters.
type TenantID string

// TenantNumber is a tenant's number, never used again for another; 0 is none.
type TenantNumber uint64

// TenantRef is one tenant among all that ever had its name: a name is free when its
// tenant is gone. What outlives a tenant goes by this.
type TenantRef struct {
	ID     TenantID
	Number TenantNumber
}

// NamespaceID is a namespace's number inside the platform. Numbers are never
// used again, so what is left of a deleted namespace can never be reached
// through a new one of the same name.
type NamespaceID uint64

// SystemNamespace is the namespace in which the platform keeps its own state.
const SystemNamespace NamespaceID = 1

// LedgerNamespace is the namespace, on the system shard too, in which the platform
// keeps what it counts: usage, and when credentials were used last. No node watches
// it.
const LedgerNamespace NamespaceID = 2

// SystemTenant is the tenant of the system namespace. No credential belongs to it.
const SystemTenant TenantID = "flotilla-system"
