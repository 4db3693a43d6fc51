package host

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/lni/dragonboat/v4/raftpb"

	"github.com/flotillakv/flotilla/shards"
)

// If a quorum loses committed entries without noticing, it continues without them, and a replica that was away may hold
// the only copy. Raft assumes that this cannot happen: it overwrites that replica with a snapshot, or the replica is
// replaced and dropped. Both check first whether the others have what the replica has applied (D3).

// Diverged describes a replica that has committed entries which its group lacks, or whose rows differ.
type Diverged struct {
	// AppliedIndex is the index of its last committed entry, and LastWrite is when that was proposed.
	AppliedIndex uint64
	LastWrite    time.Time
	// RowsDiffer reports whether its rows are known to differ from those of other replicas.
	RowsDiffer bool
	// WriteState writes its state in the format of store.Snapshot.
	WriteState func(io.Writer) error
}

// SetAside calls save if a replica has committed entries that the members on the given nodes lack. Call it before DropReplica,
// and keep the replica if it fails, as it does while no member that is up to date responds. The replica need not be running.
// No replica of the shard may start or be dropped meanwhile.
func (h *Host) SetAside(ctx context.Context, id shards.ShardID, replica uint64, nodes []string, save func(Diverged) error) error {
	if h.cfg.Ask == nil || len(nodes) == 0 {
		return nil // there is no group that could differ
	}
	s, err := h.shard(id)
	switch {
	case err != nil:
		if s, err = h.openOffline(ctx, id, replica); err != nil {
			return err
		}
		defer h.forget(s, shards.ErrShardNotFound)
		if err := h.loadMismatch(s); err != nil {
			return err
		}
	case s.replicaID != replica:
		return nil // the state is that of its successor
	}
	if diverged, err := h.hasDiverged(ctx, s, nodes); err != nil || !diverged {
		return err
	}
	write := func(w io.Writer) error {
		snapshot := s.rows.Snapshot()
		return errors.Join(snapshot.WriteTo(w, ctx.Done()), snapshot.Close())
	}
	return save(Diverged{AppliedIndex: s.replica.AppliedIndex(), LastWrite: s.lastWrite(), RowsDiffer: s.mismatch.Load() != nil, WriteState: write})
}

// hasDiverged asks the nodes in turn until one responds that is up to date.
func (h *Host) hasDiverged(ctx context.Context, s *shard, nodes []string) (bool, error) {
	if s.mismatch.Load() != nil { // even if it was not outvoted, because it may be the correct replica
		return true, nil
	}
	if err := h.awaitCommitted(ctx, s); err != nil {
		return false, err
	}
	first, last := s.replica.Known()
	if outvoted := s.currentVerdict() == shards.VerdictOutvoted; outvoted || first == 0 {
		return outvoted, nil
	}
	errs := []error{fmt.Errorf("compare replica %d of shard %d with the others: no member that is up to date responds", s.replicaID, s.id)}
	for _, node := range nodes {
		v, current, err := h.askVote(ctx, s, node, first, last)
		if current && v == (vote{}) {
			h.log.Warn("a replica is too far behind to be compared with the others, and is dropped unchecked", "shard_id", uint64(s.id), "replica_id", s.replicaID)
		}
		if current {
			return v.differs(), nil
		}
		errs = append(errs, err)
	}
	return false, errors.Join(errs...)
}

// awaitCommitted waits until a running replica has applied the committed entries that were in its log when it started.
func (h *Host) awaitCommitted(ctx context.Context, s *shard) error {
	if s.offline || s.caughtUp.Load() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, examineTimeout)
	defer cancel()
	for ; ctx.Err() == nil; pause(ctx, h.cfg.RTT) {
		log, err := h.node.GetLogReader(uint64(s.id))
		if err != nil {
			return nil // the engine has stopped it, because it has applied its own removal
		}
		if !s.opened.Load() {
			continue
		}
		state, _ := log.NodeState()
		first, last := log.GetRange()
		end, err := readReplay(log, max(first, s.replica.AppliedIndex()+1), min(state.Commit, last))
		if err != nil || end.command <= s.replica.AppliedIndex() {
			return err
		}
	}
	return fmt.Errorf("wait for shard %d to apply its log: %w", s.id, context.Cause(ctx))
}

// admitsSnapshot reports whether a snapshot may replace the state of its receiver. The leader sends a rejected one again.
// The sender need not be up to date: it may need this replica for its quorum.
func (h *Host) admitsSnapshot(chunk *raftpb.Chunk) bool {
	s, err := h.shard(shards.ShardID(chunk.ShardID))
	if err != nil || s.replicaID != chunk.ReplicaID || h.cfg.Ask == nil {
		return true
	}
	if s.log.Load() == nil || s.failedEntry() != nil || h.awaitCommitted(h.ctx, s) != nil {
		return false
	}
	first, last := s.replica.Known()
	if first == 0 {
		return true
	}
	v, _, err := h.askVote(h.ctx, s, h.engine.Registry.Node(s.id, chunk.From), first, last)
	if v.differs() {
		s.compared.Store(0) // compareAll asks all voters next
	}
	return err == nil && !v.differs()
}
