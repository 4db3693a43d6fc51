package engine

import (
	"errors"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"

	"github.com/flotillakv/flotilla/shards"
)

// These errors mean that the engine did not accept a request, which therefore has no effect. dragonboat's IsTempError
// cannot be used instead, because it also matches errors after which the outcome is unknown.
var (
	// ErrBusy means that a queue is full.
	ErrBusy = dragonboat.ErrSystemBusy
	// ErrNotReady means that the replica is starting, or has no leader that accepts requests.
	ErrNotReady = dragonboat.ErrShardNotReady
	// ErrNotFound means that the engine does not run a replica of the shard.
	ErrNotFound = dragonboat.ErrShardNotFound
	// ErrClosed means that the engine is closed.
	ErrClosed = dragonboat.ErrClosed
)

// ErrTimeout means that a request got no response in time. It may still take effect.
var ErrTimeout = dragonboat.ErrTimeout

// Outcome is how an accepted request has ended.
type Outcome int

// These are the possible outcomes of a request. After TimedOut, Stopped or Aborted, a proposal may or may not be committed.
const (
	// Completed means that the local replica has applied the entry, or has caught up with the read index.
	Completed Outcome = iota
	// Dropped means that the request never reached a leader's log.
	Dropped
	TimedOut
	// Stopped means that the local replica has stopped.
	Stopped
	Aborted
)

// A Request is a pending proposal or ReadIndex request. A caller may abandon it.
type Request struct{ state *dragonboat.RequestState }

// A Result is an opaque value to pass to Request.Finish. It is an alias for dragonboat's type, because converting the values of
// the result channel would need a goroutine per request.
type Result = dragonboat.RequestResult

// Done returns a channel that receives one result, at the latest when the request times out.
func (r Request) Done() <-chan Result { return r.state.ResultC() }

// Finish interprets the result from Done and recycles the request, which must not be used afterwards.
func (r Request) Finish(result *Result) Outcome {
	r.state.Release()
	switch {
	case result.Completed():
		return Completed
	case result.Dropped():
		return Dropped
	case result.Timeout():
		return TimedOut
	case result.Terminated():
		return Stopped
	default:
		return Aborted
	}
}

// A Proposer appends entries to one shard's log.
type Proposer struct {
	node    *dragonboat.NodeHost
	session *client.Session
}

// Proposer returns the proposer of a shard. The proposer does not deduplicate entries, because dragonboat does not support that
// for state machines on disk.
func (e *Engine) Proposer(shard shards.ShardID) Proposer {
	return Proposer{e.node, e.node.GetNoOPSession(uint64(shard))}
}

// Propose submits a copy of an entry without waiting. The caller may reuse its bytes.
func (p Proposer) Propose(entry []byte, timeout time.Duration) (Request, error) {
	state, err := p.node.Propose(p.session, entry, timeout)
	if errors.Is(err, dragonboat.ErrShardNotInitialized) {
		err = ErrNotReady
	}
	return Request{state}, err
}

// ReadIndex asks the leader for its commit index, which the leader confirms with a quorum. The request completes when the
// local replica has applied that index.
func (e *Engine) ReadIndex(shard shards.ShardID, timeout time.Duration) (Request, error) {
	state, err := e.node.ReadIndex(uint64(shard), timeout)
	return Request{state}, err
}

// TransferLeader asks the local leader to hand over to another voter. It does not report whether that succeeds.
func (e *Engine) TransferLeader(shard shards.ShardID, replica uint64) error {
	return e.node.RequestLeaderTransfer(uint64(shard), replica)
}
