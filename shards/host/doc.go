// Package host runs this node's replicas. Host combines these components, each of which declares its dependencies as fields:
//
//	supervisor        starts, stops and deletes replicas               supervisor.go, damage.go, lost.go, halted.go
//	serving           runs writes, reads, waits and watches            serving.go, query.go, watches.go
//	leadership        tracks leaders, campaigns and hands over         leader.go, election.go, stall.go
//	membership        reads and changes Raft groups                    members.go
//	logMaintenance    compacts and repairs the Raft logs               log_compaction.go, scrub.go
//	stateMaintenance  expires leases and removes old revisions         maintain.go, lease.go, compact.go
//	integrity         compares replicas with each other                compare.go, rows.go, diverged.go
//	quarantine        lets a halted shard skip one namespace           quarantine.go
//	recovery          lets a replica continue without its group        outlive.go
//
// They share an environment (environment.go), and work on values of type shard (shard.go), one per local replica.
// internal/lifecycle defines a replica's states and what it may do in each. internal/engine wraps the Raft library.
//
// proposer.go explains why a write is applied at most once and in order, and reader.go explains why a linearizable read is
// never stale. On a slow network, both overlap their batches (overlap.go). INTEGRITY.md explains how damage is handled, and when
// a replica may be deleted.
//
// These invariants span the Raft log and the store:
//
//	D1: no other node learns that an entry is committed before the entry is durable on a quorum (saved.go).
//	D2: a replica starts only if its log reaches its state, and its state reaches its log's snapshot (verify.go).
//	D3: committed entries that the other replicas lack are not overwritten by a snapshot, and are set aside before their replica
//	    is dropped (diverged.go).
package host
