package host

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/internal/scheduling/waitlock"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
	"github.com/flotillakv/flotilla/shards/host/internal/lifecycle"
)

// Markers record which replicas were started on this node. They are stored outside the Raft log, so that a replica that has lost
// its log can be distinguished from a new replica, which has no log yet.
type Markers interface {
	HasReplica(shard shards.ShardID, replica uint64) bool
	MarkReplica(shard shards.ShardID, replica uint64) error
	UnmarkReplica(shard shards.ShardID, replica uint64) error
	// DistrustReplica records that a replica must not start again, until it is unmarked.
	DistrustReplica(shard shards.ShardID, replica uint64) error
	// NoteMissingEntry records that a replica's log lacks a committed entry, until the replica is unmarked.
	NoteMissingEntry(shard shards.ShardID, replica, index uint64) error
	// MissingEntry returns the index from the last NoteMissingEntry, or 0.
	MissingEntry(shard shards.ShardID, replica uint64) uint64
}

// supervisor starts, stops and deletes replicas, and takes failed ones out of their groups.
type supervisor struct {
	*environment
	markers    Markers
	leadership *leadership
	newShard   func(id shards.ShardID, replicaID uint64) *shard

	// failed receives the replicas that have become lost, halted or damaged. Its buffer is large enough for all replicas of the
	// node.
	failed chan *shard
	// saveFailed wakes retrySaveMissing.
	saveFailed chan struct{}
	// loaded counts the replicas that the engine has not unloaded yet.
	loaded atomic.Int64

	// changing is held while a replica starts, stops or is deleted. It also guards the maps below.
	changing waitlock.Mutex
	// damaged has the replicas that cannot start until the store is replaced.
	damaged map[shards.ShardID]*shard
	// distrusted has the replicas that must never start again.
	distrusted map[replicaKey]bool
}

type replicaKey struct{ shard, replica uint64 }

func newSupervisor(env *environment, markers Markers, l *leadership, newShard func(shards.ShardID, uint64) *shard) *supervisor {
	return &supervisor{
		environment: env, markers: markers, leadership: l, newShard: newShard, failed: make(chan *shard, 1024), saveFailed: make(chan struct{}, 1),
		damaged: make(map[shards.ShardID]*shard), distrusted: make(map[replicaKey]bool),
	}
}

// StartReplica starts a replica if it is not running. It returns once the log is open, possibly before replay or catch-up. If the
// replica has run here before and its log is missing, it returns a *shards.LogMissingError.
func (su *supervisor) StartReplica(spec shards.ReplicaSpec) error {
	su.changing.Lock()
	defer su.changing.Unlock()
	return su.startLocked(spec)
}

func (su *supervisor) startLocked(spec shards.ReplicaSpec) error {
	if s, err := su.shard(spec.Shard); err == nil {
		if s.replicaID == spec.Replica {
			return nil
		}
		return fmt.Errorf("start replica %d of shard %d: replica %d is already running on this node", spec.Replica, spec.Shard, s.replicaID)
	}
	if su.distrusted[replicaKey{uint64(spec.Shard), spec.Replica}] {
		return &shards.LogMissingError{Shard: spec.Shard, Replica: spec.Replica, Partly: true}
	}

	hasLog := su.HasLog(spec.Shard, spec.Replica)
	if err := su.checkStoreLocked(spec.Shard, hasLog); err != nil {
		return err
	}
	if !hasLog {
		if su.markers.HasReplica(spec.Shard, spec.Replica) {
			return &shards.LogMissingError{Shard: spec.Shard, Replica: spec.Replica}
		}
		if spec.Again {
			return nil // the caller asked for a restart, but the replica has been dropped in the meantime
		}
		if err := su.prepareNew(spec); err != nil {
			return err
		}
	}

	if err := adoptQuarantine(su.Store().Shard(uint64(spec.Shard)), spec.Quarantine); err != nil {
		return fmt.Errorf("start shard %d: %w", spec.Shard, err)
	}
	s := su.newShard(spec.Shard, spec.Replica)
	applied, err := su.loadStateLocked(s)
	if err != nil {
		return fmt.Errorf("start shard %d: %w", spec.Shard, err)
	}
	if err := su.startInEngine(s, spec.First); err != nil {
		return err
	}
	if err := su.openLogLocked(s, applied); err != nil {
		return err
	}

	// The marker is written after the log exists. In the other order, a crash in between would look like a lost log.
	return su.markers.MarkReplica(spec.Shard, spec.Replica)
}

// prepareNew removes what earlier replicas of the shard may have left behind.
func (su *supervisor) prepareNew(spec shards.ReplicaSpec) error {
	if spec.First != (spec.Replica == shards.FirstReplica) {
		return fmt.Errorf("start replica %d of shard %d: only replica %d can bootstrap a shard", spec.Replica, spec.Shard, shards.FirstReplica)
	}
	rows := su.Store().Shard(uint64(spec.Shard))
	if err := errors.Join(rows.Destroy(), forgetLost(rows)); err != nil {
		su.Store().NoteDamage(err)
		return fmt.Errorf("start shard %d: %w", spec.Shard, err)
	}

	// A shard that has lost all its replicas is created again, reusing the ID of its first replica. The engine must therefore
	// forget that a replica with this ID was removed.
	if spec.First {
		if err := su.engine.ForgetRemoval(spec.Shard, spec.Replica); err != nil {
			return fmt.Errorf("reinitialize shard %d: %w", spec.Shard, err)
		}
	}
	return nil
}

// loadStateLocked opens a replica's stored state and returns its applied index. It releases the replica on an error.
func (su *supervisor) loadStateLocked(s *shard) (uint64, error) {
	applied, err := s.replica.Open(nil)
	if err = errors.Join(err, s.loadMismatch()); err == nil {
		return applied, nil
	}

	defer s.release(shards.ErrShardNotFound)
	if s.rows.NoteDamage(err) {
		s.transition(lifecycle.StoreFailed)
		su.noteDamagedLocked(s)
		return 0, su.Store().Damage()
	}
	return 0, err
}

// startInEngine adds a replica to the set of running replicas, and starts it in the Raft engine. It releases the replica on an
// error.
func (su *supervisor) startInEngine(s *shard, bootstrap bool) error {
	// Register the replica before starting it, because the engine may report the replica's leader as soon as it starts.
	su.engine.Registry.Add(uint64(s.id), s.replicaID, su.cfg.NodeID)
	if !su.add(s) {
		s.release(shards.ErrStopping)
		return shards.ErrStopping
	}

	cfg := engine.ReplicaConfig{
		Shard: s.id, Replica: s.replicaID, Bootstrap: bootstrap, ElectionTicks: engine.ElectionTicks,
		// The engine's own log compaction is only a fallback. boundLog normally compacts the log much earlier, and
		// survives a flush that fails.
		SnapshotEntries: 8 * su.cfg.SnapshotEntries, KeptEntries: keptSmallEntries,
		State: s.replica, Hooks: &applyHooks{shard: s, supervisor: su},
	}
	if s.alone {
		cfg.ElectionTicks = loneElectionTicks
	}
	if err := su.engine.StartReplica(cfg); err != nil {
		su.remove(s)
		s.release(shards.ErrShardNotFound)
		return fmt.Errorf("start replica %d of shard %d: %w", s.replicaID, s.id, err)
	}
	su.loaded.Add(1)
	return nil
}

// openLogLocked lets a started replica join its group, unless its log ends before its state (D2). Verify normally detects this
// problem when the node starts, but it cannot read a log in the legacy format.
func (su *supervisor) openLogLocked(s *shard, applied uint64) error {
	log, err := su.engine.Log(s.id)
	if err != nil {
		return nil //nolint:nilerr // the replica has already applied its own removal, or has failed
	}
	if _, last := log.Range(); last < applied {
		s.transition(lifecycle.EntriesMissing)
		s.logger().Error("the Raft log is damaged: it ends before the stored state", "dir", su.cfg.Dir, "last_index", last, "applied_index", applied)
		su.stopLocked(s)
		return &shards.LogMissingError{Shard: s.id, Replica: s.replicaID}
	}

	su.loadMissing(s, log)
	s.log.Store(log)
	s.transition(lifecycle.LogOpened)
	su.leadership.campaignSoon(s, 0)
	return nil
}

// openOffline opens a replica without the engine, and applies the committed entries that are left in its log. The replica can
// then be compared, set aside or recovered, even if it must not run. The shard must have no running replica, and the caller must
// call release on the result.
func (su *supervisor) openOffline(ctx context.Context, id shards.ShardID, replica uint64) (*shard, error) {
	s := su.newShard(id, replica)
	s.transition(lifecycle.OpenedOffline)

	var term uint64
	_, err := s.replica.Open(nil)
	if err == nil {
		term, err = su.engine.ApplyCommitted(ctx, id, replica, s.replica)
	}
	if err != nil {
		s.release(shards.ErrShardNotFound)
		return nil, fmt.Errorf("open replica %d of shard %d: %w", replica, id, err)
	}
	s.leader.term.Store(term)
	return s, nil
}

// HasLog reports whether the node has the Raft log of a replica.
func (su *supervisor) HasLog(id shards.ShardID, replica uint64) bool {
	return su.engine.HasLog(id, replica)
}

// stopLocked stops a replica and keeps its data.
func (su *supervisor) stopLocked(s *shard) {
	if err := su.tryStopLocked(s); err != nil && !errors.Is(err, engine.ErrClosed) {
		s.logger().Error("cannot stop replica", "err", err)
	}
}

func (su *supervisor) tryStopLocked(s *shard) error {
	su.remove(s)
	defer s.release(shards.ErrShardNotFound)
	return su.engine.StopReplica(s.id, s.replicaID)
}

// restartLocked stops a replica, calls whileStopped, and starts the replica again from its stored state. It has no
// deadline, because a caller that gives up must not leave the replica stopped.
func (su *supervisor) restartLocked(s *shard, whileStopped func() error) (*shard, error) {
	su.stopLocked(s)
	for ; !s.apply.unloaded.Load(); pacing.Sleep(su.ctx, su.cfg.RTT) {
		if su.ctx.Err() != nil {
			return nil, shards.ErrStopping
		}
	}
	su.engine.ThawLog(s.id, s.replicaID)

	failed := whileStopped()

	for ; ; pacing.Sleep(su.ctx, su.cfg.RTT) {
		err := su.startLocked(shards.ReplicaSpec{Shard: s.id, Replica: s.replicaID, Again: true})
		if errors.Is(err, engine.ErrStillLoaded) && su.ctx.Err() == nil {
			continue
		}
		if err := errors.Join(failed, err); err != nil {
			return nil, err
		}
		return su.shard(s.id)
	}
}

// DropReplica stops a replica and deletes its log, state and marker. The replica must already have been removed from its Raft
// group, because Raft assumes that a member never forgets its votes or entries. Call SetAside first, in case the replica has the
// only copy of committed entries (D3).
func (su *supervisor) DropReplica(ctx context.Context, id shards.ShardID, replicaID uint64) error {
	su.changing.Lock()
	defer su.changing.Unlock()
	if s := su.replica(id, replicaID); s != nil {
		if err := su.tryStopLocked(s); err != nil {
			return fmt.Errorf("stop replica %d of shard %d: %w", replicaID, id, err)
		}
	}
	su.engine.Streams.Cancel(id, replicaID)

	// Mark the replica as distrusted first. Otherwise, if the node crashed during the steps below, the missing log would look
	// like damage. A failure to write the marker is only logged, because a full disk must not prevent the removal.
	if err := su.markers.DistrustReplica(id, replicaID); err != nil {
		su.log.Warn("cannot record that a replica is being removed", "shard_id", uint64(id), "replica_id", replicaID, "err", err)
	}
	if err := su.engine.RemoveLog(ctx, id, replicaID); err != nil {
		return fmt.Errorf("remove the log of replica %d of shard %d: %w", replicaID, id, err)
	}

	// Rows are stored per shard, not per replica. If a newer replica of the shard is running, the rows belong to it and must be
	// kept.
	if !su.HasReplica(id) {
		su.engine.Gate.Forget(id)
		if err := su.Store().Shard(uint64(id)).Destroy(); err != nil {
			return fmt.Errorf("remove the state of replica %d of shard %d: %w", replicaID, id, err)
		}
	}

	if err := su.markers.UnmarkReplica(id, replicaID); err != nil {
		return err
	}
	delete(su.distrusted, replicaKey{uint64(id), replicaID})
	return nil
}
