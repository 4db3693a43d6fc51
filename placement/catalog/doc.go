// Package catalog manages the cluster's metadata: nodes, shards, tenants, namespaces, credentials and usage. The records are
// stored on the system shard like any tenant's keys. Every node has a [Catalog], and any node can change the records.
//
// # Parts
//
// A Catalog combines the parts below. Each is a package, and imports only those above it in this list. [New] shows what each needs.
//
//	audit       the audit log
//	cluster     nodes, shards, placements and the feature level
//	tenants     tenants, their limits, API keys and OIDC issuers
//	masterkeys  the keys that sign tokens and encrypt secrets
//	signin      operator credentials, and single sign-on providers and sessions
//	namespaces  creating, finding and waking namespaces, and moving them between shards
//	etcdusers   etcd users and roles, which map to tenants and API keys
//	usage       the usage ledger and bills
//	purge       removing deleted tenants and namespaces
//	backups     backups, restores and moves between clusters
//	backfill    migrating the records of older releases
//
// They all access records through internal/store, whose package comment lists the keys. A caller that needs only a few methods
// declares an interface with those. The tests are in this package, because they run the parts together on real shards.
//
// # The life of a change
//
// An operator changes a tenant's limits.
//
//  1. gateway/services/admin checks the operator's role, and calls a method in tenants/tenant.go.
//  2. alterTenant reads the tenant's record and its revision, bypassing the cache.
//  3. It builds a transaction that expects that revision and writes the new record. audit/write.go adds the audit log entry
//     to the same transaction, so both are stored or neither is.
//  4. internal/store/write.go proposes the transaction to the system shard, and evicts the record from this node's cache.
//     If the record has changed meanwhile, nothing is written, and the change restarts at step 2. After too many attempts,
//     the caller gets [ErrConflict].
//  5. Each node runs one watch on the records (follower.go), which evicts the record from that node's cache. The same watch
//     updates the [cluster.Directory], which holds all nodes and placements in memory.
//
// # The life of a lookup
//
// A request needs its API key (tenants/api_key.go), its tenant (tenants/tenant.go) and the route of its namespace
// (namespaces/namespace.go).
//
//  1. A cached record is returned without a read, if the watch is known to be current. follower.go probes the system shard
//     to detect a stalled watch.
//  2. Otherwise, the record is read from the system shard and cached. The cache is bounded, and also remembers missing records.
//  3. While the system shard is unreachable, cached records stay in use, so the data shards keep serving known tenants.
//
// K1 in internal/store/cache.go, and K2 and K3 in internal/store/freshness.go, state how stale a result can be. A stale route
// is safe, because the shard rejects its epoch and the gateway then looks it up again.
package catalog
