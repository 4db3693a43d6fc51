package shards

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// LevelError rejects a command that some nodes do not support. This happens while an upgrade is in progress or on hold, or if the
// nodes are older than the client. Nothing was applied.
type LevelError struct {
	// Needs is the feature level that the command requires. Has is the cluster's feature level.
	Needs, Has uint32
}

func (e *LevelError) Error() string {
	return fmt.Sprintf("the command needs feature level %d, and the cluster is at %d", e.Needs, e.Has)
}

// ClientError returns the client-facing error.
func (*LevelError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_UNIMPLEMENTED, Code: codes.Unimplemented,
		Message: "this operation requires a higher feature level than the cluster uses",
		Advice:  "nothing was applied; it works once all nodes run the newer version and the upgrade is not held: an operator can check with `flotilla upgrade status`",
	}
}

var (
	// ErrStopping means that the node is stopping. Nothing was applied.
	ErrStopping = &refusal.Error{
		Reason: flotillav1.Reason_REASON_SHUTTING_DOWN, Code: codes.Unavailable,
		Message:    "the node is stopping",
		Advice:     "nothing was applied, try again",
		RetryAfter: 100 * time.Millisecond,
	}
	// ErrDiskFull means that the disk is nearly full, so writes are rejected until space is freed. Nothing was
	// applied.
	ErrDiskFull = &refusal.Error{
		Reason: flotillav1.Reason_REASON_DISK_FULL, Code: codes.ResourceExhausted, HTTPStatus: 507,
		Message:    "the node's disk is nearly full",
		Advice:     "nothing was applied; reads still work, and writes resume once an operator frees disk space",
		RetryAfter: 5 * time.Second,
	}
	// ErrOutcomeUnknown means that a proposal may or may not be applied. It was passed to Raft, but its
	// result did not arrive in time.
	ErrOutcomeUnknown = errors.New("the outcome of the write is unknown")
	// ErrSuccessorNotReady means that a leadership transfer was not started, so it has not blocked any writes.
	ErrSuccessorNotReady = errors.New("the replica does not respond to heartbeats, or has not caught up")
	// ErrShardNotFound means that this node has no replica of the shard.
	ErrShardNotFound = &refusal.Error{
		Reason: flotillav1.Reason_REASON_SHARD_MOVING, Code: codes.Unavailable,
		Message:    "no replica of the shard is on this node",
		Advice:     "nothing was applied, try again",
		RetryAfter: 50 * time.Millisecond,
	}
)

// NotLeaderError means that this node is not the shard's leader. Nothing was applied.
type NotLeaderError struct {
	Shard ShardID
	// Leader is the leader's replica ID, or 0 if it is unknown.
	Leader uint64
	// Node is the leader's node ID, or "" if it is unknown.
	Node string
}

func (e *NotLeaderError) Error() string {
	if e.Leader == 0 {
		return fmt.Sprintf("shard %d has no leader", e.Shard)
	}
	return fmt.Sprintf("shard %d is led by replica %d", e.Shard, e.Leader)
}

// ClientError returns the client-facing error.
func (e *NotLeaderError) ClientError() refusal.Error {
	described := refusal.Error{
		Reason: flotillav1.Reason_REASON_NOT_LEADER, Code: codes.Unavailable,
		Message: "the namespace's shard has no leader here", Advice: "nothing was applied, try again",
		RetryAfter: 50 * time.Millisecond,
	}
	if e.Leader != 0 {
		described.Metadata = refusal.Metadata{"leader": e.Leader}
	}
	return described
}

// BusyError means that a request queue is full. Nothing was applied.
type BusyError struct {
	Shard ShardID
	// Queue names the full queue, such as "tenant", "shard", "log" (Raft's own queue), "long reads" or "waits".
	Queue string
	// RetryAfter is the minimum delay before a retry.
	RetryAfter time.Duration
}

func (e *BusyError) Error() string {
	return fmt.Sprintf("too many requests are waiting on shard %d (the %s queue is full)", e.Shard, e.Queue)
}

// ClientError returns the client-facing error.
func (e *BusyError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_SHARD_BUSY, Code: codes.ResourceExhausted,
		Message: "too many requests are waiting", Advice: "nothing was applied, try again at a lower rate",
		Metadata: refusal.Metadata{"queue": e.Queue}, RetryAfter: cmp.Or(e.RetryAfter, 50*time.Millisecond),
	}
}

// UnreachableError means that a node cannot be reached at the moment. Nothing was applied.
type UnreachableError struct {
	// Node is the ID of the unreachable node.
	Node string
	// Cause is the underlying error, or nil if the node's address is unknown. There is deliberately no Unwrap method. Otherwise,
	// a context.Canceled from the connection would look as if the caller had canceled the request.
	Cause error
}

func (e *UnreachableError) Error() string {
	if e.Cause == nil {
		return fmt.Sprintf("the address of node %s is not known", e.Node)
	}
	return fmt.Sprintf("node %s cannot be reached: %v", e.Node, e.Cause)
}

// ClientError returns the client-facing error.
func (*UnreachableError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_NOT_LEADER, Code: codes.Unavailable,
		Message: "the namespace's shard cannot be reached from here", Advice: "nothing was applied, try again",
		RetryAfter: 50 * time.Millisecond,
	}
}

// LogMissingError prevents a replica from starting if its Raft log is missing or truncated. Such a replica has forgotten its
// votes and the entries that it acknowledged. It must therefore be replaced, and must never rejoin its group.
type LogMissingError struct {
	Shard   ShardID
	Replica uint64
	// Partly is true if the log exists but is an outdated copy, and false if the log is missing entirely.
	Partly bool
}

func (e *LogMissingError) Error() string {
	if e.Partly {
		return fmt.Sprintf("the Raft log of replica %d of shard %d is an older copy, and lacks entries that the replica acknowledged: replace the replica", e.Replica, e.Shard)
	}
	return fmt.Sprintf("the Raft log of replica %d of shard %d is missing, or was damaged and moved aside (log-*.damaged-*): restore a complete copy of the data directory, or replace the replica. "+
		"If no other node has the shard, run 'flotilla recover' to continue with the remaining data", e.Replica, e.Shard)
}

// DifferError rejects a request because the shard's replicas have diverged and no quorum of them has the same history.
type DifferError struct{ Shard ShardID }

func (e *DifferError) Error() string {
	return fmt.Sprintf("the replicas of shard %d have different histories, and no quorum agrees: restore all data directories from copies taken while all nodes were stopped", e.Shard)
}

// ClientError returns the client-facing error.
func (*DifferError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_NOT_LEADER, Code: codes.Unavailable,
		Message:    "the replicas of the namespace's shard have diverged, and no quorum agrees",
		Advice:     "nothing was applied, and serializable reads still work; an operator must repair the shard",
		RetryAfter: 10 * time.Second,
	}
}
