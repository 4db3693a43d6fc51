package host

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host/internal/lifecycle"
)

// A quorum can lose committed entries without noticing, for example if its disks are restored from old copies. It then continues
// without those entries, and a replica that was offline may hold the only copy. Raft assumes that this cannot happen, so that
// copy could be destroyed in two ways: a snapshot could overwrite it, or the replica could be replaced and dropped. Before either
// happens, the host therefore checks that the other replicas have every entry that this replica has applied (D3).

// Diverged describes a replica that has committed entries which its group lacks, or whose rows differ.
type Diverged struct {
	// AppliedIndex is the index of the replica's last committed entry, and LastWrite is the time at which that entry was
	// proposed.
	AppliedIndex uint64
	LastWrite    time.Time
	// RowsDiffer reports whether the replica's rows are known to differ from those of other replicas.
	RowsDiffer bool
	// WriteState writes the replica's state in the format of store.Snapshot.
	WriteState func(io.Writer) error
}

// SetAside preserves data that dropping a replica would destroy. It calls the save function if the replica has committed entries
// that the members on the given nodes lack. Call SetAside before DropReplica, and do not drop the replica if it returns an error.
// It fails, for example, if no up-to-date member responds. The replica need not be running. No replica of the shard may start or
// be dropped during the call.
func (in *integrity) SetAside(ctx context.Context, id shards.ShardID, replica uint64, nodes []string, save func(Diverged) error) error {
	if in.cfg.Ask == nil || len(nodes) == 0 {
		return nil // there are no other replicas to compare with
	}
	s, err := in.shard(id)
	switch {
	case err != nil:
		if s, err = in.supervisor.openOffline(ctx, id, replica); err != nil {
			return err
		}
		defer s.release(shards.ErrShardNotFound)
		if err := s.loadMismatch(); err != nil {
			return err
		}
	case s.replicaID != replica:
		return nil // the stored state already belongs to a newer replica of the shard
	}

	if needed, err := in.mustSave(ctx, s, nodes); err != nil || !needed {
		return err
	}
	write := func(w io.Writer) error {
		snapshot := s.rows.Snapshot()
		return errors.Join(snapshot.WriteTo(w, ctx.Done()), snapshot.Close())
	}
	return save(Diverged{AppliedIndex: s.replica.AppliedIndex(), LastWrite: s.lastWrite(), RowsDiffer: s.mismatch.Load() != nil, WriteState: write})
}

// mustSave reports whether a replica may have data that no other replica has. It asks the given nodes one after another, until it
// gets a response from a replica that is up to date.
func (in *integrity) mustSave(ctx context.Context, s *shard, nodes []string) (bool, error) {
	if !s.status().RowsDiffer {
		if err := in.awaitCommitted(ctx, s); err != nil {
			return false, err
		}
	}
	first, last := s.replica.Known()
	if deletion := s.status().MayDelete(first != 0); deletion != lifecycle.DeleteAfterComparing {
		return deletion == lifecycle.DeleteAfterSaving, nil
	}

	errs := []error{fmt.Errorf("compare replica %d of shard %d with the others: no member that is up to date responds", s.replicaID, s.id)}
	for _, node := range nodes {
		v, current, err := in.askVote(ctx, s, node, first, last)
		if current && v == (vote{}) {
			s.logger().Warn("a replica is too far behind to be compared with the others, and is dropped unchecked")
		}
		if current {
			return v.differs(), nil
		}
		errs = append(errs, err)
	}
	return false, errors.Join(errs...)
}

// awaitCommitted waits until a running replica has applied the committed entries that were in its log when it started.
func (in *integrity) awaitCommitted(ctx context.Context, s *shard) error {
	if s.state().IsCaughtUp() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, firstCompareTimeout)
	defer cancel()
	for ; ctx.Err() == nil; pacing.Sleep(ctx, in.cfg.RTT) {
		log, err := in.engine.Log(s.id)
		if err != nil {
			// The engine has stopped the replica, because the replica has applied its own removal from the group.
			return nil
		}
		if !s.apply.loaded.Load() {
			continue
		}

		first, last := log.Range()
		end, err := log.Replay(max(first, s.replica.AppliedIndex()+1), min(log.CommitAtStart(), last))
		if err != nil || end.Command <= s.replica.AppliedIndex() {
			return err
		}
	}
	return fmt.Errorf("wait for shard %d to apply its log: %w", s.id, context.Cause(ctx))
}

// admitsSnapshot reports whether an incoming snapshot may replace the state of the local replica. If the snapshot is rejected,
// the leader sends it again later. The check does not require the sender to be up to date, because the sender may need this
// replica to form a quorum.
func (in *integrity) admitsSnapshot(id shards.ShardID, sender, receiver uint64) bool {
	s := in.replica(id, receiver)
	if s == nil || in.cfg.Ask == nil {
		return true
	}
	if in.isLost(s, sender) || !s.state().MayReceiveSnapshot() || in.awaitCommitted(in.ctx, s) != nil {
		return false
	}
	first, last := s.replica.Known()
	if first == 0 {
		return true
	}

	v, _, err := in.askVote(in.ctx, s, in.engine.Registry.Node(s.id, sender), first, last)
	if v.differs() {
		s.history.compared.Store(0) // this makes the next round of compareAll ask all voters
	}
	return err == nil && !v.differs()
}

// Confirms returns nil if the replica of a shard on another node is up to date, and does not lack entries that the local replica has applied.
func (in *integrity) Confirms(ctx context.Context, id shards.ShardID, node string) (err error) {
	var v vote
	var current bool
	if s := in.supervisor.runningOrDamaged(id); s == nil || s.isEmpty() {
		current, err = in.cfg.Ask.isUpToDate(ctx, node, id)
	} else {
		first, last := s.replica.Known()
		v, current, err = in.askVote(ctx, s, node, first, last)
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
