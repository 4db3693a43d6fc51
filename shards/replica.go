package shards

import (
	"cmp"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// FirstReplica is the ID of every shard's first replica. All other replicas join an existing group as non-voting members. Every
// time such a replica starts, the Raft engine must be told that it is a joining replica, even after it has become a voter.
const FirstReplica = 1

// ReplicaSpec names a replica to start.
type ReplicaSpec struct {
	Shard   ShardID
	Replica uint64
	// First is true if the replica is the FirstReplica of a new shard, and therefore its only member. It is false if the replica
	// was added to an existing group or has run on this node before.
	First bool
	// Again is true if the replica has run on this node before and is being restarted. If the replica was dropped in the
	// meantime, it is not started.
	Again bool
	// Quarantine is the shard's quarantine record, copied from the placement record that lists the replica. A new replica needs
	// the quarantine record in order to replay the log.
	Quarantine *internalv1.QuarantineRecord
}

// LogPosition identifies an entry in a Raft log.
type LogPosition struct{ Term, Index uint64 }

// Compare orders the ends of two logs as a Raft election does. The log that is more up to date is greater.
func (p LogPosition) Compare(other LogPosition) int {
	return cmp.Or(cmp.Compare(p.Term, other.Term), cmp.Compare(p.Index, other.Index))
}

// Before reports whether p is less than other.
func (p LogPosition) Before(other LogPosition) bool { return p.Compare(other) < 0 }

// LogProgress has the positions of a log's last entry, and of its last applied entry. Applied is zero if it is unknown.
type LogProgress struct{ End, Applied LogPosition }

// Member is one member of a shard's Raft group.
type Member struct {
	Replica uint64
	// Node is the ID of the member's node.
	Node string
	// Voter is true if the member counts toward the quorum, and false for a non-voting replica.
	Voter bool
}

// ReplicaStatus describes a replica for operators.
type ReplicaStatus struct {
	Shard   ShardID `json:"shard"`
	Replica uint64  `json:"replica"`
	// State is starting, catching-up, serving, offline, lost, halted, damaged or stopped. See shards/host/INTEGRITY.md.
	State string `json:"state"`
	// Leader is the leader's replica ID, or 0 if it is unknown. LeaderNode is the leader's node ID.
	Leader     uint64 `json:"leader"`
	LeaderNode string `json:"leader_node"`
	Term       uint64 `json:"term"`
	Applied    uint64 `json:"applied_index"`
	Queued     int    `json:"queued"`
	// SlowDisk is set if a recent write to the Raft log took more than an eighth of the election timeout.
	SlowDisk bool `json:"slow_disk,omitempty"`
	// VerySlowDisk is set if several recent writes took more than a quarter of the election timeout.
	VerySlowDisk bool `json:"very_slow_disk,omitempty"`
	// Stale means that the replica serves the state that it had at startup, because no quorum has confirmed the commit index.
	Stale bool `json:"stale,omitempty"`
	// Verdict is the result of comparing the replica's history with the others. Any value but VerdictAgrees requires an
	// operator or a replacement replica.
	Verdict Verdict `json:"history,omitempty"`
	// RowsDiffer reports whether a scrub has found that this replica's stored rows differ from those of other replicas.
	RowsDiffer bool `json:"rows_differ,omitempty"`
	// HaltedAt is the entry that this replica cannot apply, if any.
	HaltedAt *ApplyError `json:"halted_at,omitempty"`
	// ShardHalted reports whether so many voters have halted that the remaining voters cannot form a quorum.
	ShardHalted bool `json:"shard_halted,omitempty"`
	// Quarantined is the number of quarantined namespaces.
	Quarantined int `json:"quarantined_namespaces,omitempty"`
	// Leaderless is how long the replica has been without a known leader.
	Leaderless time.Duration `json:"-"`
}

// LeaderlessMax is how long a replica without a leader keeps serving its watches. The watches are then ended, because the replica
// may be partitioned or removed from the group, and would miss the events that other replicas apply.
const LeaderlessMax = 3 * time.Second

// Verdict is the result of comparing a replica's history with the other replicas.
type Verdict int32

// These are the possible values of a Verdict.
const (
	// VerdictAgrees means that no difference from another replica is known.
	VerdictAgrees Verdict = iota
	// VerdictOutvoted means that a quorum agrees on a different history. The replica must be replaced.
	VerdictOutvoted
	// VerdictSplit means that the replica differs from others, and no quorum agrees on any history.
	VerdictSplit
)

// String implements fmt.Stringer.
func (v Verdict) String() string { return []string{"agrees", "outvoted", "split"}[v] }

// MarshalText implements encoding.TextMarshaler.
func (v Verdict) MarshalText() ([]byte, error) { return []byte(v.String()), nil }

// Load describes a replica's traffic and size. Rates are smoothed over about a minute, or over the replica's
// uptime if that is shorter.
type Load struct {
	Shard   ShardID
	Replica uint64
	// Leads reports whether the replica leads its shard, as far as it knows.
	Leads bool
	// Writes is the number of commands applied per second. It is the same on all replicas of a shard.
	Writes float64
	// Reads is the number of queries received per second.
	Reads float64
	// ReadBytes is the size of the responses to tenants' queries per second. It is estimated from a sample.
	ReadBytes float64
	// AppliedBytes is the size of the log entries applied per second.
	AppliedBytes float64
	// Applying is the fraction of time spent applying entries. It is at most 1, because a single worker applies them.
	Applying float64
	// Applied is the index of the last applied entry.
	Applied uint64
	// DiskBytes estimates the size of the replica's state on disk. It is 0 if unknown.
	DiskBytes uint64
	// Busiest lists the namespaces that cause the most load on this replica, in descending order.
	Busiest []NamespaceLoad
}

// NamespaceLoad is the traffic of a namespace on one replica, in rates per second that are smoothed like those of Load.
type NamespaceLoad struct {
	Namespace tenancy.NamespaceID
	// Writes is the number of commands, and WrittenBytes is their size.
	Writes, WrittenBytes float64
	// Reads is the number of queries, and ReadBytes is the size of their responses. Both are estimated from a sample.
	Reads, ReadBytes float64
}
