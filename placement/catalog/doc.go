// Package catalog manages the cluster's metadata: nodes, shards, tenants, namespaces, credentials and usage. The records are
// stored on the system shard like any tenant's keys. Every node has a [Catalog], and any node can change the records.
//
// # Components
//
// A Catalog consists of one component per concern. Each file name starts with the name of its component.
//
//	cluster     nodes, shards, placements and the feature level
//	tenant      tenants and their limits
//	namespace   creating, finding and waking namespaces
//	credential  API keys, OIDC issuers and the master keys
//	operator    operator credentials
//	sso         single sign-on providers and sessions
//	etcd        etcd users and roles, which map to tenants and API keys
//	move        namespaces that move between shards
//	transfer    namespaces that move between clusters
//	backup      reading tenants and namespaces for backups
//	restore     recreating them from backups
//	purge       removing deleted tenants and namespaces
//	usage       the usage ledger and bills
//	audit       the audit log
//	backfill    numbers and index entries that older versions did not write
//
// [New] shows which components depend on which. They all access records through internal/store, whose package comment lists
// the keys. common.go holds that store and the other shared dependencies. allocator.go assigns numbers and shards to new
// namespaces, and client.go sends commands to the data shards.
//
// # The life of a change
//
// An operator changes a tenant's limits.
//
//  1. gateway/services/admin checks the operator's role, and calls a method in tenant.go.
//  2. alterTenant (common.go) reads the tenant's record and its revision, bypassing the cache.
//  3. It builds a transaction that expects that revision and writes the new record. audit_write.go adds the audit log entry
//     to the same transaction, so both are stored or neither is.
//  4. internal/store/write.go proposes the transaction to the system shard, and evicts the record from this node's cache.
//     If the record has changed meanwhile, nothing is written, and the change restarts at step 2. After too many attempts,
//     the caller gets [ErrConflict].
//  5. Each node runs one watch on the records (follower.go), which evicts the record from that node's cache. The same watch
//     updates the [Directory], which holds all nodes and placements in memory.
//
// # The life of a lookup
//
// A request needs its API key (credential.go), its tenant (tenant.go) and the route of its namespace (namespace.go).
//
//  1. A cached record is returned without a read, if the watch is known to be current. follower.go probes the system shard
//     to detect a stalled watch.
//  2. Otherwise, the record is read from the system shard and cached. The cache is bounded, and also remembers missing records.
//  3. While the system shard is unreachable, cached records stay in use, so the data shards keep serving known tenants.
//
// K1 in internal/store/cache.go, and K2 and K3 in internal/store/freshness.go, state how stale a result can be. A stale route
// is safe, because the shard rejects its epoch and the gateway then looks it up again.
package catalog
