// Package store reads, caches and writes the catalog's records. They are protobuf messages in the system namespace on the
// system shard. Package catalog decides what they contain.
//
// Reads (read.go) are linearizable by default, and return each record with its revision. A [Txn] (write.go) commits only if
// the revisions that it expects are still current. It also maintains the index of numbers, and lists its changes for the next
// incremental backup. [Find] serves lookups from the cache (cache.go) while that is known to be fresh (freshness.go).
//
// # Keys
//
// These are the main kinds of record. keys.go constructs their keys, except those of the etcd API.
//
//	cluster                      ClusterRecord
//	revocations                  RevocationsRecord
//	nodes/<node>                 NodeRecord
//	live/<node>                  the node's boot id, kept by a lease of the node
//	placements/<shard>           PlacementRecord
//	shards/<shard>               ShardRecord
//	tenants/<tenant>             TenantRecord
//	removed-tenants/<number>     RemovedTenantRecord
//	namespaces/<tenant>/<name>   NamespaceRecord
//	namespace-numbers/<number>   IndexRecord, as is tenant-numbers/<number>
//	audit/<id>                   AuditRecord
//	tenant-audit/<number>/<id>   empty: the audit log entries of a tenant
//	marks                        MarksRecord
//	changed/<mark>/<name>        empty: a tenant or namespace has changed since a backup began
//	sources/<cluster>            SourceRecord: a cluster whose backup was restored here
//	moves/<namespace number>     NamespaceMoveRecord
//	keys/<id>                    APIKeyRecord
//	tenant-keys/<tenant>/<id>    empty: the keys of a tenant
//	issuers/<tenant>             IssuersRecord, as is operator-issuers
//	sessions/<tenant>/<id>       SSOSessionRecord; the tenant is empty for operators
//	token-keys/<id>              TokenKeyRecord
//	operators/<name>             OperatorRecord
//	etcd-users/<user>            EtcdNameRecord, as are etcd-roles/<role> and etcd-homes/<name>
//	etcd-revoked/<user>          CertificateSet: the certificates of a deleted user
//
// Names consist of [a-z0-9-], key IDs are alphanumeric and node IDs are UUIDs, so none of them contains a slash.
package store
