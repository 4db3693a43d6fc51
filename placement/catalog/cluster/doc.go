// Package cluster manages the records of nodes, shards and placements, revoked certificates and the feature level.
//
// [Topology] reads and changes those records. The [Directory] holds them in memory, for routing. The [Allocator] assigns numbers to
// new tenants and namespaces, and chooses the shard of each new namespace.
package cluster
