package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/ops/datadir"
	"github.com/flotillakv/flotilla/ops/internal/setaside"
	"github.com/flotillakv/flotilla/placement"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/store"
)

// A node deletes a replica by itself in two cases: placement has removed it from its group, or the node was removed from the
// cluster and joins again. Both first set the replica aside if it has committed entries that its group lacks.

// dropTimeout limits the removal of a replica's files.
const dropTimeout = 5 * time.Second

// If every replacement of a replica diverges again, their copies would fill the disk. After setAsideBurst copies of a shard
// within setAsideWindow, the node waits before each further copy. The delay doubles from setAsideDelayMin to setAsideDelayMax.
// The maximum is short, because the waiting replacement counts toward the limit of concurrent replica moves.
const (
	setAsideBurst    = 3
	setAsideWindow   = 24 * time.Hour
	setAsideDelayMin = time.Minute
	setAsideDelayMax = time.Hour
)

// setAsideHost is a host that loses no committed entry when it drops a replica.
type setAsideHost struct {
	placement.Host
	storage *storage
	// life ends when the node stops. Copying a large replica takes longer than the agent allows for an action.
	life context.Context //nolint:containedctx // see above
}

// DropReplica implements placement.Host.
func (h setAsideHost) DropReplica(_ context.Context, shard shards.ShardID, replica uint64) error { //nolint:contextcheck // see life
	s, r := h.storage, datadir.Replica{Shard: shard, Replica: replica}
	if damage := s.host.Store().Damage(); damage != nil {
		return damage // nothing is deleted before the other replicas are verified
	}
	pace := func() error { return checkSetAsideRate(s.dir.Path(), shard, time.Now()) }
	if err := s.setAside(h.life, s.host, r, pace); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(h.life, dropTimeout)
	defer cancel()
	if err := h.Host.DropReplica(ctx, shard, replica); err != nil {
		return err
	}
	s.damaged.remove(r)
	s.removeDamagedFiles()
	return nil
}

// checkSetAsideRate returns an error while the node must wait before it sets aside another replica of a shard. It counts the files,
// so the delay survives a restart, and ends when the operator deletes them.
func checkSetAsideRate(dataDir string, shard shards.ShardID, now time.Time) error {
	saved, err := setaside.List(dataDir)
	saved = slices.DeleteFunc(saved, func(r setaside.Replica) bool {
		return r.Shard != uint64(shard) || r.SetAside.After(now) || now.Sub(r.SetAside) > setAsideWindow
	})
	if err != nil || len(saved) < setAsideBurst {
		return err
	}
	next := saved[len(saved)-1].SetAside.Add(min(setAsideDelayMin<<min(len(saved)-setAsideBurst, 10), setAsideDelayMax))
	if now.Before(next) {
		return fmt.Errorf("the shard's replicas keep diverging on this node: %d were set aside, so the next repair waits until %s",
			len(saved), next.Format(time.RFC3339))
	}
	return nil
}

// setAside saves a replica outside the store if it has committed entries that its group lacks. pace can postpone that with an error.
func (s *storage) setAside(ctx context.Context, h *host.Host, r datadir.Replica, pace func() error) error {
	var members []string
	for _, other := range s.directory.Placement(r.Shard).GetReplicas() {
		if other.GetReplicaId() == r.Replica && other.GetNodeId() == s.id() {
			return fmt.Errorf("the directory does not show yet that replica %d of shard %d was removed", r.Replica, r.Shard)
		}
		if other.GetNodeId() != s.id() {
			members = append(members, other.GetNodeId())
		}
	}
	return h.SetAside(ctx, r.Shard, r.Replica, members, func(d host.Diverged) error {
		if err := pace(); err != nil {
			return err
		}
		s.log.Warn("a replica differs from the others, and is being copied", "shard_id", uint64(r.Shard), "replica_id", r.Replica)
		path, err := setaside.Save(s.dir.Path(), setaside.Replica{
			Shard: uint64(r.Shard), Replica: r.Replica, AppliedIndex: d.AppliedIndex, LastWrite: d.LastWrite,
			SetAside: time.Now(), ClusterID: s.clusterID(),
		}, d.WriteState)
		if err != nil {
			return err
		}
		if d.RowsDiffer {
			s.log.Error("a replica was set aside, because its rows differ from those of other replicas", "shard_id", uint64(r.Shard), "replica_id", r.Replica, "file", path)
			return nil
		}
		s.log.Error("a replica was set aside, because the cluster has lost writes that it holds: export them with 'flotilla recover --export'",
			"shard_id", uint64(r.Shard), "replica_id", r.Replica, "applied_index", d.AppliedIndex, "file", path)
		return nil
	})
}

// setAsideAll calls setAside for all replicas of a node whose store and host have not started.
func (s *storage) setAsideAll(ctx context.Context) (err error) {
	if len(s.dir.Replicas()) == 0 {
		return nil
	}
	st, err := store.Open(s.storeConfig())
	if errors.As(err, new(*store.DamagedError)) {
		return fmt.Errorf("the node was removed from the cluster, so move its data directory aside and start it with an empty one: %w", err)
	}
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, st.Close()) }()
	s.peers.pool = s.peers.newPool(ctx)
	defer s.peers.pool.Close()
	cfg := s.hostConfig()
	cfg.Ask = s.peers.queryReplica
	h, err := host.Start(ctx, cfg, st, s.dir, prometheus.NewRegistry(), s.log, s.life.fail)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, h.Stop(ctx)) }()
	for _, r := range s.dir.Replicas() {
		err := retry(ctx, s.log, "comparing this node's replicas with the cluster's", func(ctx context.Context) error {
			_, _ = s.peers.refreshDirectory(ctx) // it updates the directory; setAside fails if that is still too old
			return s.setAside(ctx, h, r, func() error { return nil })
		})
		if err != nil {
			return fmt.Errorf("compare shard %d with the cluster: %w", r.Shard, err)
		}
	}
	return nil
}
