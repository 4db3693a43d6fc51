// Package host runs this node's replicas. It proposes commands to their Raft groups (proposer.go), serves reads
// (reader.go, query.go) and tracks leaders. internal/engine starts and adapts dragonboat, the Raft library.
//
// The package also handles disaster recovery, which needs access to logs and running replicas. compare.go detects
// diverged histories, and rows.go detects diverged rows. lost.go retires replicas that have lost entries.
// outlive.go and standin.go let a replica continue without its group. scrub.go finds damaged files, and damage.go
// keeps shards available until the store is replaced.
//
// These invariants span the Raft log and the store:
//
//	D1: no other node learns that an entry is committed before the entry is durable on a quorum (saved.go).
//	D2: a replica starts only if its log reaches its state, and its state reaches its log's snapshot (verify.go).
//	D3: committed entries that the other replicas lack are not overwritten by a snapshot, and are set aside before their replica
//	    is dropped (diverged.go).
package host
