package host

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/internal/quorum"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/lifecycle"
)

// A replica that fails to apply an entry is halted: it is removed from the engine until the process restarts (R3) or the entry's
// namespace is quarantined. To callers, it looks like a replica without a leader. They then try the other replicas, which may
// have applied the entry successfully.
//
// The whole shard is halted once the voters that still run are too few for a quorum. Raft cannot report that condition. The
// remaining voters may also never run into the failure themselves, because they may never learn that the entry is committed. Each
// replica without a leader therefore asks the voters whether they have halted.

// haltCheckEvery is the interval at which a replica without a leader asks the voters whether they have halted. The replica also
// waits this long before it first asks, to give an election time to finish.
const haltCheckEvery = time.Second

// haltState is what a replica knows about halts in its shard.
type haltState struct {
	// failure describes why the replica has halted. It is set just before the replica enters lifecycle.Halted, and is nil until
	// then.
	failure atomic.Pointer[applyFailure]
	// haltedVoters has the IDs of the replicas that have reported a halt. quorumHalted is set if the remaining voters are too
	// few to form a quorum.
	haltedVoters sync.Map
	quorumHalted atomic.Bool
}

// applyFailure has the entry at which a replica halted, and the nodes of its group's voters at that time.
type applyFailure struct {
	entry  *shards.ApplyError
	voters map[uint64]string
}

// haltAt halts a replica at an entry that it cannot apply, and returns true. It returns false if the replica has already failed.
// It must be called before the replica is stopped in the engine, because it reads the group's voters from the engine.
func (su *supervisor) haltAt(s *shard, entry *shards.ApplyError) bool {
	if !s.state().MayApply() {
		return false
	}
	group, _ := su.engine.LocalGroup(s.id)
	s.halt.failure.Store(&applyFailure{entry, group.Voters})
	s.halt.quorumHalted.Store(su.cfg.Ask == nil)
	s.transition(lifecycle.EntryFailed)
	su.leadership.republish(s)

	s.logger().Error("a replica is halted because it cannot apply an entry: its data is intact, install a fixed binary",
		"index", entry.Index, "namespace_id", uint64(entry.Namespace), "operation", entry.Operation, "err", entry.Cause, "stack", entry.Stack)
	if su.isEssential(s) && s.id == shards.SystemShard {
		su.onHalt(s.failureError())
	}
	return true
}

// failedEntry returns the entry at which the replica has halted, or nil.
func (s *shard) failedEntry() *shards.ApplyError {
	if failure := s.halt.failure.Load(); failure != nil {
		return failure.entry
	}
	return nil
}

// failureError returns a detailed error, meant for operators, if the replica has halted. Otherwise, it returns nil.
func (s *shard) failureError() error {
	if entry := s.failedEntry(); entry != nil {
		return fmt.Errorf("shard %d: %w", s.id, entry)
	}
	return nil
}

// checkHalted returns the error with which requests are rejected if the replica or its shard is halted. Otherwise, it returns
// nil.
func (s *shard) checkHalted() error {
	switch status := s.status(); {
	case status.ShardHalted:
		return shards.ErrHalted
	case status.State == lifecycle.Halted:
		return &shards.NotLeaderError{Shard: s.id}
	default:
		return nil
	}
}

// watchForHalts periodically checks whether any shard that has no leader is halted. It runs until ctx is done.
func (su *supervisor) watchForHalts(ctx context.Context) {
	if su.cfg.Ask == nil {
		return
	}
	for ; ctx.Err() == nil; pacing.Sleep(ctx, haltCheckEvery) {
		var checks sync.WaitGroup
		for _, s := range su.running() {
			switch elapsed, leaderless := s.leaderlessFor(); {
			case !leaderless || s.reader.stalled.Load():
				s.halt.haltedVoters.Clear()
				s.halt.quorumHalted.Store(false)
			case s.state() == lifecycle.Halted || elapsed >= haltCheckEvery:
				checks.Go(func() { su.checkVoters(ctx, s) })
			}
		}
		checks.Wait()
	}
}

// checkVoters asks each voter whether it has halted, and updates quorumHalted. If a voter does not respond, for example because
// it is restarting, its last known state is used.
func (su *supervisor) checkVoters(ctx context.Context, s *shard) {
	group, _ := su.engine.LocalGroup(s.id)
	voters := group.Voters
	if failure := s.halt.failure.Load(); failure != nil {
		voters = failure.voters
		s.halt.haltedVoters.Store(s.replicaID, true)
	}

	var calls sync.WaitGroup
	for replica, node := range voters {
		if replica == s.replicaID {
			continue
		}
		calls.Go(func() {
			if _, err := su.cfg.Ask.isUpToDate(ctx, node, s.id); err == nil {
				s.halt.haltedVoters.Delete(replica)
			} else if shards.IsHalted(err) {
				s.halt.haltedVoters.Store(replica, true)
			}
		})
	}
	calls.Wait()

	running := 0
	for replica := range voters {
		if _, halted := s.halt.haltedVoters.Load(replica); !halted {
			running++
		}
	}
	halted := len(voters) > 0 && !quorum.Reached(running, len(voters))
	if !s.halt.quorumHalted.Swap(halted) && s.status().ShardHalted {
		s.watches.EndAll(shards.ErrHalted)
	}
}
