package host

import (
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
	"github.com/flotillakv/flotilla/shards/host/internal/lifecycle"
	"github.com/flotillakv/flotilla/shards/raft/replica"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/shards/watch"
)

// A shard represents this node's replica of a shard, from the replica's start until it stops. Restarting the replica creates a
// new value.
type shard struct {
	env       *environment
	id        shards.ShardID
	replicaID uint64
	// alone is set on a node without peers.
	alone bool
	voter voterState
	// transferUntil is set during a leadership transfer, to the time at which the engine gives up.
	transferUntil atomic.Pointer[time.Time]
	// missing is set once a heartbeat has revealed that the log lacks entries. See lost.go.
	missing atomic.Pointer[missingEntries]
	// currentState is a lifecycle.State. Only transition changes it.
	currentState atomic.Uint32

	// These fields give access to the replica's data.
	store   *store.Store
	rows    *store.Shard
	replica *replica.Replica
	clock   *replica.Clock
	// log reads the replica's Raft log. It is nil until the engine has opened the log.
	log atomic.Pointer[engine.Log]

	// These fields serve writes, reads, watches and waits.
	proposer *proposer
	reader   *reader
	views    keptViews
	counts   counts
	watches  *watch.Hub
	waits    *waits

	// These fields hold the state that the host's components keep for this replica. Each type is declared next to the code that
	// maintains it.
	apply     applyState
	halt      haltState
	leader    leaderView
	followers followers
	disk      diskState
	saved     savedIndex
	logBounds logBounds
	served    *servedTime
	expiry    expiryState
	compactor compactor
	zones     zoneCheck
	history   historyState
	// mismatch is set while the replica's rows are known to differ from those of other replicas. See rows.go.
	mismatch atomic.Pointer[store.Mismatch]

	load    load
	metrics *shardMetrics
	gauges  []prometheus.Collector
}

func (s *shard) state() lifecycle.State { return lifecycle.State(s.currentState.Load()) }

// transition moves the replica to the lifecycle state that follows an event. It reports whether the state has changed.
func (s *shard) transition(event lifecycle.Event) bool {
	for {
		from := s.state()
		to := from.After(event)
		if to == from {
			return false
		}
		if s.currentState.CompareAndSwap(uint32(from), uint32(to)) {
			s.logger().Debug("replica state changed", "previous_state", from.String())
			return true
		}
	}
}

// status collects the facts that determine what the replica may do. Each fact is read atomically, but together they are not a
// consistent snapshot.
func (s *shard) status() lifecycle.Status {
	verdict := s.verdict()
	return lifecycle.Status{
		State: s.state(), Outvoted: verdict == shards.VerdictOutvoted, Split: verdict == shards.VerdictSplit,
		RowsDiffer: s.mismatch.Load() != nil, Yielding: s.history.yielding.Load(), Stalled: s.reader.stalled.Load(),
		StoreDamaged: s.store.Damage() != nil, ShardHalted: s.halt.quorumHalted.Load() && s.leader.id.Load() == 0,
	}
}

// verdict combines the results of comparing the replica's history and its rows with other replicas. A mismatch of rows affects
// the verdict only if a quorum has outvoted the replica, and that verdict is never reversed.
func (s *shard) verdict() shards.Verdict {
	if m := s.mismatch.Load(); m != nil && m.Outvoted {
		return shards.VerdictOutvoted
	}
	return shards.Verdict(s.history.verdict.Load())
}

// isSplit reports whether the histories of the voters differ, and no quorum agrees on any of them.
func (s *shard) isSplit() bool { return s.verdict() == shards.VerdictSplit }

// report describes the replica for operators and placement.
func (s *shard) report() shards.ReplicaStatus {
	status, leader := s.status(), s.leader.id.Load()
	leaderless, _ := s.leaderlessFor()
	return shards.ReplicaStatus{
		Shard: s.id, Replica: s.replicaID, State: status.State.String(),
		Leader: leader, LeaderNode: s.env.engine.Registry.Node(s.id, leader), Leaderless: leaderless,
		Term: s.leader.term.Load(), Applied: s.replica.AppliedIndex(), Queued: s.proposer.queue.len(),
		SlowDisk: s.disk.slowWrites.slow(), VerySlowDisk: s.disk.slowWrites.verySlow(),
		Stale: s.isStale(), Verdict: s.verdict(), RowsDiffer: status.RowsDiffer,
		HaltedAt: s.failedEntry(), ShardHalted: status.ShardHalted, Quarantined: len(s.replica.Quarantines()),
	}
}

// logger returns a logger that names the replica and its state.
func (s *shard) logger() *slog.Logger {
	return s.env.log.With("shard_id", uint64(s.id), "replica_id", s.replicaID, "state", s.state().String())
}

// checkServes returns an error if the replica must not serve reads of a consistency level.
func (s *shard) checkServes(c shards.Consistency) error {
	switch status := s.status(); {
	case status.MayServeLinearizable(), c != shards.Linearizable && status.MayServeSerializable():
		return nil
	case status.ShardHalted:
		return shards.ErrHalted
	case status.State == lifecycle.Halted || status.Outvoted:
		return &shards.NotLeaderError{Shard: s.id} // the caller tries another replica
	case !status.State.IsReadable() || status.State == lifecycle.Offline:
		return notFound(s.id)
	default:
		return &shards.DifferError{Shard: s.id}
	}
}

// checkProposable returns an error if the replica must not propose commands. Only the leader may propose. Raft could forward a
// follower's proposal, but each entry must carry the leader's shard clock.
func (s *shard) checkProposable() error {
	if !s.leads() {
		return s.notLeader()
	}
	if until := s.transferUntil.Load(); until != nil && time.Now().Before(*until) {
		return &shards.NotLeaderError{Shard: s.id}
	}
	return s.checkServes(shards.Linearizable)
}

// isEmpty reports whether the replica has applied nothing yet, as after joining its group.
func (s *shard) isEmpty() bool { return s.replica.AppliedIndex() == 0 }

// close stops serving writes, reads, watches and waits, and unblocks their callers.
func (s *shard) close(err error) {
	s.proposer.close()
	s.reader.close()
	s.watches.Close(err)
	s.waits.close(err)
}

// release shuts down a replica that is not, or no longer, in the replicaSet, and unregisters its metrics. It does not delete the
// replica's data.
func (s *shard) release(err error) {
	s.transition(lifecycle.Stop)
	s.close(err)
	s.env.metrics.forget(s.id, s.gauges)
}
