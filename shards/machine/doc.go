// Package machine is a shard's deterministic state machine. It applies each command in the Raft log as one
// transaction. It is pure: it gets storage as a Batch and time from the log entry, so every replica produces the
// same state and responses.
//
//	R1: the applied index is written in the same batch as its effects (Finish).
//	R3: a rejected command is a Result. A Go error halts the replica.
//	R4: the same log produces the same state, byte for byte.
//
// Each family of commands has a file, such as kv.go, compact.go and lease.go.
//
// # The life of a lease
//
// A lease has one row with its TTL and deadline, and one row per attached key. The machine keeps the deadlines
// sorted in memory. A renewal overwrites the lease's row. The gateway batches concurrent renewals, so thousands
// of leases need only an occasional small log entry.
//
// Deadlines use the shard clock, which counts the milliseconds for which the shard has been served. It advances
// with the nodes' monotonic clocks, and is part of every log entry. The machine uses the highest value that it
// has applied, and each node extrapolates from there. The clock pauses while the shard has no quorum, so an outage
// extends leases. The comment on replica.Clock explains why clock steps, restarts and leader changes do not expire
// a lease early, and why it expires eventually.
//
// Replicas never expire leases on their own. When a deadline has passed, the leader
// proposes a command that removes a limited number. Each lease and its keys are removed in one revision.
package machine
