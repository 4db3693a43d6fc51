package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/flotillakv/flotilla/internal/disk/failstop"
	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/lifecycle"
	"github.com/flotillakv/flotilla/shards/store"
)

// Damage to the store does not affect Raft votes or log entries. The node's replicas therefore keep running until the store is
// replaced, because their shards may need them for a quorum. Meanwhile, they send no snapshots and accept no leadership
// transfers, and a read that fails is sent to another replica. A replica that cannot apply an entry is stopped.

// fail handles an error that occurred while a replica applied entries or restored a snapshot. An entry that cannot be applied, or
// a damaged store, stops only the replica. Any other error exits the process. fail must stop the replica in the engine before it
// returns. Otherwise, the engine would count the entry as applied, and let linearizable reads see a state that lacks the entry.
func (su *supervisor) fail(s *shard, err error) {
	var first bool
	// Halting a replica requires freezing its log (see engine.FreezeLog), which the legacy log format does not support.
	if entry, ok := errors.AsType[*shards.ApplyError](err); ok && !su.engine.HasLegacyLog() {
		first = su.haltAt(s, entry)
	} else if s.rows.NoteDamage(err) {
		first = s.transition(lifecycle.StoreFailed)
	} else {
		su.exit(s, err) // exit returns only in tests
		s.transition(lifecycle.StoreFailed)
		_ = su.engine.StopReplica(s.id, s.replicaID)
		return
	}

	if first {
		su.engine.FreezeLog(s.id, s.replicaID)
		_ = su.engine.StopReplica(s.id, s.replicaID) // this fails only if the engine is already closing
		su.failed <- s
	}
}

func (su *supervisor) exit(s *shard, err error) {
	su.cfg.Exit(cmp.Or(failstop.Explain(err), fmt.Errorf("shard %d cannot continue: %w", s.id, err)))
}

// withholdsSnapshots implements engine.Hooks.WithholdsSnapshots.
func (su *supervisor) withholdsSnapshots(id shards.ShardID, replica uint64) bool {
	s := su.replica(id, replica)
	if s == nil {
		return true
	}
	status, soleVoter := s.status(), false
	if status.StoreDamaged {
		// The membership is looked up only here, because the lookup visits all shards, and because MaySendSnapshot ignores
		// soleVoter unless the store is damaged.
		group, _ := su.engine.LocalGroup(id)
		soleVoter = len(group.Voters) == 1
	}
	return !status.MaySendSnapshot(soleVoter)
}

// checkStoreLocked returns the store's damage if that prevents the shard's replica from starting. A replica can still start on
// a damaged store if it has a Raft log, the damage has not stopped it before, and the store is not a placeholder.
func (su *supervisor) checkStoreLocked(id shards.ShardID, hasLog bool) error {
	if damage := su.Store().Damage(); damage != nil && (!hasLog || su.damaged[id] != nil || su.Store().IsPlaceholder()) {
		return damage
	}
	return nil
}

// noteDamagedLocked records that store damage has stopped a replica, which keeps it from starting until the store is replaced.
func (su *supervisor) noteDamagedLocked(s *shard) {
	damage := su.Store().Damage()
	su.damaged[s.id] = s
	s.logger().Error("a replica is stopped because the store is damaged", "file", damage.File)
	if su.isEssential(s) {
		su.onHalt(damage)
	}
}

// runningOrDamaged returns the replica of a shard even if damage has stopped it. It returns nil if there is none.
func (su *supervisor) runningOrDamaged(id shards.ShardID) *shard {
	su.changing.Lock()
	defer su.changing.Unlock()
	if s, err := su.shard(id); err == nil {
		return s
	}
	return su.damaged[id]
}

// isEssential reports whether the process is useless without the given replica. That is the case only on a node that cannot ask
// other nodes. A standalone node needs the system shard, which holds the catalog, and a node that is being recovered after a
// quorum loss needs all of its shards.
func (su *supervisor) isEssential(s *shard) bool {
	return su.cfg.Ask == nil && (s.id == shards.SystemShard || !s.alone)
}

// ReplaceStore replaces a damaged store. The caller must list all replicas that ran on this node. ReplaceStore stops them
// permanently (see Distrust), closes the damaged store, and switches to the store that the open function returns. The replicas
// keep their logs until they are dropped. After an error, the only thing left to do with the host is to stop it.
func (su *supervisor) ReplaceStore(ctx context.Context, replicas []shards.ReplicaSpec, open func() (*store.Store, error)) error {
	su.changing.Lock()
	defer su.changing.Unlock()
	for _, r := range replicas {
		su.distrustLocked(r.Shard, r.Replica)
		su.engine.Streams.Cancel(r.Shard, r.Replica)
	}
	for ; su.loaded.Load() > 0; pacing.Sleep(ctx, su.cfg.RTT) {
		if ctx.Err() != nil {
			return fmt.Errorf("wait for the replicas to stop: %w", context.Cause(ctx))
		}
	}

	if err := su.Store().Close(); err != nil {
		su.log.Warn("the damaged store did not close cleanly", "err", err)
	}
	empty, err := open()
	if err != nil {
		return err
	}
	su.store.Store(empty)
	clear(su.damaged)
	return nil
}
