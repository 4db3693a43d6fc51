package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/lni/dragonboat/v4/statemachine"

	"github.com/flotillakv/flotilla/internal/failstop"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/store"
)

// Damage to the store loses no vote and no log entry, so its replicas keep running until the store is replaced: their shards may need
// them for a quorum. Meanwhile they send no snapshots and accept no leadership transfers, and a read that fails goes to another
// replica. A replica that cannot apply an entry is stopped.

// Store returns the store in use, which ReplaceStore changes.
func (h *Host) Store() *store.Store { return h.store.Load() }

// redirect turns the error of a read that met damage into one that makes the caller ask another replica, if there is one.
func (h *Host) redirect(s *shard, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, store.ErrClosed): // it was replaced during the read
		return notFound(s.id)
	case s.rows.NoteDamage(err) && !s.offline && h.engine.Registry.HasOtherNodes(s.id, h.cfg.NodeID):
		return &shards.NotLeaderError{Shard: s.id}
	default:
		return err
	}
}

// halt handles an error of a replica's state, on which the engine would panic, and reports whether there is one. Damage or a bad entry
// stops the replica, and anything else ends the process. The engine must stop first, or it would confirm reads that the state does not reflect.
func (h *Host) halt(s *shard, err error) bool {
	if err == nil || errors.Is(err, statemachine.ErrSnapshotStopped) {
		return false
	}
	if entry, ok := errors.AsType[*shards.ApplyError](err); ok && !h.HasLegacyLog() { // a legacy log cannot be frozen
		h.noteFailure(s, entry)
	} else if !s.rows.NoteDamage(err) {
		h.exit(s, err)
		s.halted.Store(true)
		_ = h.node.StopReplica(uint64(s.id), s.replicaID)
		return true
	}
	if !s.halted.Swap(true) {
		h.engine.Log.Freeze(s.id, s.replicaID)
		_ = h.node.StopReplica(uint64(s.id), s.replicaID) // it fails if the replica is already stopping
		h.lost <- s                                       // its buffer holds all replicas
	}
	return true
}

func (h *Host) exit(s *shard, err error) {
	h.cfg.Exit(cmp.Or(failstop.Explain(err), fmt.Errorf("shard %d cannot continue: %w", s.id, err)))
}

// withholdsSnapshots reports whether a replica leaves snapshots to a healthy leader. A sole voter sends them, because nothing else can
// save its shard. A snapshot fails if it meets the damage.
func (h *Host) withholdsSnapshots(s *shard) bool {
	if s.failedEntry() != nil {
		return true // the engine would label the state with the index of a skipped entry
	}
	if h.Store().Damage() == nil {
		return false
	}
	group, _ := h.groupHere(s.id)
	return len(group.Replicas) != 1
}

// checkStore returns the damage that keeps a replica from starting, if any. It needs changing.
func (h *Host) checkStore(spec shards.ReplicaSpec, ranBefore bool) error {
	if damage := h.Store().Damage(); damage != nil && (!ranBefore || h.halted[spec.Shard] != nil || h.Store().IsPlaceholder()) {
		return damage
	}
	return nil
}

// noteHalted keeps a shard's replica from starting until the store is replaced. It needs changing.
func (h *Host) noteHalted(s *shard) {
	damage := h.Store().Damage()
	h.halted[s.id] = s
	h.log.Error("a replica is stopped because the store is damaged", "shard_id", uint64(s.id), "replica_id", s.replicaID, "file", damage.File)
	if h.isEssential(s) {
		h.onHalt(damage)
	}
}

// isEssential reports whether the process is useless without a replica. A standalone node needs the catalog, and a recovery needs all shards.
func (h *Host) isEssential(s *shard) bool {
	return h.cfg.Ask == nil && (s.id == shards.SystemShard || !s.alone)
}

// Confirms returns nil if the replica of a shard on another node is up to date, and does not lack entries that the replica here has applied.
func (h *Host) Confirms(ctx context.Context, id shards.ShardID, node string) error {
	h.changing.Lock()
	s, err := h.shard(id)
	if err != nil {
		s = h.halted[id]
	}
	h.changing.Unlock()
	var v vote
	var current bool
	if s == nil || s.isEmpty() {
		current, err = h.isCurrentOn(ctx, id, node)
	} else {
		first, last := s.replica.Known()
		v, current, err = h.askVote(ctx, s, node, first, last)
	}
	switch {
	case err != nil:
		return err
	case !current:
		return errors.New("its replica is not up to date")
	case v.differs():
		return errors.New("its replica lacks entries that this node has")
	default:
		return nil
	}
}

func (h *Host) isCurrentOn(ctx context.Context, id shards.ShardID, node string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	answer, err := h.cfg.Ask(ctx, node, id, &internalv1.HistoryRequest{})
	response, _ := answer.(*internalv1.HistoryResponse)
	return response.GetAppliedIndex() != 0, err
}

// ReplaceStore distrusts the replicas, which must be all that ran on this node, closes the damaged store, and continues with the store
// that open returns. The replicas keep their logs until they are dropped. After an error the host can only be stopped.
func (h *Host) ReplaceStore(ctx context.Context, replicas []shards.ReplicaSpec, open func() (*store.Store, error)) error {
	h.changing.Lock()
	defer h.changing.Unlock()
	for _, r := range replicas {
		h.distrust(r.Shard, r.Replica)
		h.engine.Streams.Cancel(r.Shard, r.Replica)
	}
	for ; h.loaded.Load() > 0; pause(ctx, h.cfg.RTT) {
		if ctx.Err() != nil {
			return fmt.Errorf("wait for the replicas to stop: %w", context.Cause(ctx))
		}
	}
	if err := h.Store().Close(); err != nil {
		h.log.Warn("the damaged store did not close cleanly", "err", err)
	}
	empty, err := open()
	if err != nil {
		return err
	}
	h.store.Store(empty)
	clear(h.halted)
	return nil
}
