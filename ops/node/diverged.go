package node

import (
	"context"
	"errors"
	"fmt"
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
	if err := s.setAside(h.life, s.host, r); err != nil {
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

// setAside saves a replica outside the store if it has committed entries that its group lacks.
func (s *storage) setAside(ctx context.Context, h *host.Host, r datadir.Replica) error {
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
			return s.setAside(ctx, h, r)
		})
		if err != nil {
			return fmt.Errorf("compare shard %d with the cluster: %w", r.Shard, err)
		}
	}
	return nil
}
