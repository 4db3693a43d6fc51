// Package host runs the replicas of this node: it proposes commands to their Raft groups (proposer.go), answers reads from their
// state (reader.go, query.go), and knows who leads. It, shards/replica, shards/raftlog and shards/transport alone know which
// consensus library does the work.
//
// Repairs after disasters are here too, as they reach into logs and running replicas: compare.go finds replicas whose histories
// differ, lost.go retires those that have lost entries, and by outlive.go and standin.go one goes on without its group. scrub.go finds
// damaged files, and damage.go keeps the shards available until the store is replaced. rows.go finds replicas whose stored rows differ.
//
// The invariants that span the Raft log and the store:
//
//	D1: no other node learns that an entry is committed before the entry is durable on a quorum (saved.go).
//	D2: a replica starts only if its log reaches its state, and its state reaches its log's snapshot (verify.go).
//	D3: committed entries that the other replicas lack are not overwritten by a snapshot, and are set aside before their replica
//	    is dropped (diverged.go).
package host
