package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/flotillakv/flotilla/ops/datadir"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/shards/transport"
)

// storage owns the store and the replicas, and tracks damage to them.
type storage struct {
	*localNode
	ports     *ports
	telemetry *telemetry
	peers     *peerClient

	store   *store.Store // until the host takes it over
	host    *host.Host   // nil on a gateway-only node
	damaged damagedReplicas
	repair  repairState
	// repairableLogs are damaged Raft logs, until repairLogs has run.
	repairableLogs []*host.DamagedLog
}

func (s *storage) openStore(context.Context) (func() error, error) {
	if !s.cfg.hosts() {
		return noStop, nil
	}
	if err := s.dir.CheckState(); err != nil && s.isOnlyNode() { // otherwise it is rebuilt like a missing database
		return nil, err
	}
	s.repair.rebuilding.Store(store.HasQuarantined(s.storeConfig()))
	st, err := store.Open(s.storeConfig())
	if damage, ok := errors.AsType[*store.DamagedError](err); ok && !s.isOnlyNode() {
		if err = s.verifyReplicas(nil, store.Stored{}); err == nil { // the engine cannot start on a damaged log
			st, err = store.OpenPlaceholder(damage)
		}
	}
	if err != nil {
		return nil, err
	}
	s.store = st
	return func() error {
		if s.host != nil {
			return s.host.Store().Close()
		}
		return s.store.Close()
	}, nil
}

func (s *storage) storeConfig() store.Config {
	cfg := s.cfg.Store
	cfg.Dir, cfg.Logger, cfg.OnFatal, cfg.Verify = s.dir.State(), s.log, s.life.fail, s.verify
	if cfg.Exit = s.cfg.System.Exit; cfg.FS == nil {
		cfg.FS = s.cfg.System.FS
	}
	return cfg
}

// startHost starts the Raft engine, but no replicas yet.
func (s *storage) startHost(ctx context.Context) (func() error, error) {
	if !s.cfg.hosts() {
		return noStop, nil
	}
	identity, cfg := s.dir.Identity(), s.hostConfig()
	if raft := s.ports.get(raftListener); raft.socket != nil {
		cfg.Transport = transport.New(transport.Config{
			NodeID: identity.NodeID, ClusterID: identity.ClusterID,
			Listener: s.peers.links.Listen(raftListener, raft.socket), ServerTLS: raft.tls, ClientTLS: raft.clientTLS,
			Resolve: s.peers.raftAddress, Dial: s.peers.connect, ServeLink: s.peers.links.Serve, Revocations: s.guard,
			Source: sourceIP(s.cfg.ListenRaft), SnapshotBytesPerSecond: s.cfg.SnapshotBytesPerSecond, Log: s.log,
		}, s.metrics)
	}
	cfg.Slow = s.telemetry.slow
	if !s.cfg.standalone() {
		cfg.Ask = s.peers.queryReplica
	}
	host, err := host.Start(ctx, cfg, s.store, s.dir, s.metrics, s.log, s.life.fail)
	if err != nil {
		return nil, err
	}
	s.host, s.store = host, nil // a store that is replaced must not stay in memory
	s.findDamaged()
	s.metrics.MustRegister(s.damaged.gauge(), s.storeDamagedGauge())
	s.metrics.MustRegister(newStoreCollector(func() store.Metrics { return host.Store().Metrics() }, s.dir.Path(), s.cfg.Disk.WithDefaults().LowBytes, host.ReadOnly))
	return func() error {
		ctx, cancel := s.life.stopContext(ctx, shardsDeadline)
		defer cancel()
		if err := host.Stop(ctx); err != nil {
			s.log.Warn("canceled writes whose outcome was still unknown at shutdown", "err", err)
		}
		return nil
	}, nil
}

// hostConfig returns the host settings that do not depend on running components.
func (s *storage) hostConfig() host.Config {
	cfg := s.cfg.Shards
	cfg.NodeID, cfg.Dir, cfg.LogStores = s.id(), s.dir.Raft(), s.dir.Identity().LogStoreShards
	cfg.FS, cfg.Now, cfg.Exit = s.cfg.System.FS, s.cfg.System.Now, s.cfg.System.Exit
	cfg.Time = s.clusterTime
	cfg.ElectionTimeout = s.cfg.ElectionTimeout
	return cfg
}

// startKnown starts the replicas that ran here before. If inDoubt is set, it skips single-voter replicas. Their
// shards may have gained voters since the directory was copied, and they would still elect themselves.
func (s *storage) startKnown(inDoubt bool) error {
	for _, r := range s.dir.Replicas() {
		if inDoubt && !s.replaceable(r.Shard, r.Replica) {
			continue
		}
		err := s.host.StartReplica(shards.ReplicaSpec{Shard: r.Shard, Replica: r.Replica, Again: true})
		if missing, ok := errors.AsType[*shards.LogMissingError](err); ok && (missing.Partly || s.replaceable(r.Shard, r.Replica) || !s.isOnlyNode()) {
			if missing.Partly { // rollbackCheck has already logged it
				continue
			}
			s.damaged.add(r)
			if isLeaving(s.directory.Placement(r.Shard), r.Replica) {
				s.log.Info("a replica that is being removed has no log, and is not started", "shard_id", uint64(r.Shard), "replica_id", r.Replica)
			} else {
				s.log.Error("a replica cannot start and has to be replaced", "shard_id", uint64(r.Shard), "replica_id", r.Replica, "err", missing)
			}
			continue
		} else if ok {
			return fmt.Errorf("%s: %w", s.host.LogDir(r.Shard), err)
		}
		if err != nil && !errors.As(err, new(*store.DamagedError)) { // see storeRepair
			return err
		}
	}
	return nil
}

func (s *storage) shortenLog(ctx context.Context, shard shards.ShardID) (*internalv1.ShortenLogResponse, error) {
	if s.host == nil {
		return nil, shards.ErrShardNotFound
	}
	done, err := s.host.ShortenLog(ctx, shard)
	if err != nil {
		return nil, err
	}
	return &internalv1.ShortenLogResponse{Replica: done.Replica, DurableIndex: done.Durable, Dropped: done.Dropped}, nil
}

// shortenLogOf compacts a shard's Raft log on any node.
func (s *storage) shortenLogOf(ctx context.Context, id string, shard shards.ShardID) (*internalv1.ShortenLogResponse, error) {
	if id == s.id() {
		return s.shortenLog(ctx, shard)
	}
	return callPeer(s.peers, id, func(remote internalv1grpc.MembershipServiceClient) (*internalv1.ShortenLogResponse, error) {
		return remote.ShortenLog(ctx, &internalv1.ShortenLogRequest{Shard: uint64(shard)})
	})
}

// distrust prevents a replica from ever starting again.
func (s *storage) distrust(r datadir.Replica) {
	if s.host != nil {
		s.host.Distrust(r.Shard, r.Replica)
		return
	}
	if err := s.dir.DistrustReplica(r.Shard, r.Replica); err != nil {
		s.log.Error("cannot record that a replica must not start again", "shard_id", uint64(r.Shard), "replica_id", r.Replica, "err", err)
	}
}

// transferLeadership hands over all shards. It returns true on success, or if no other node is available.
func (s *storage) transferLeadership(ctx context.Context) bool {
	successors := s.peers.successors()
	if len(successors) == 0 {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, yieldTimeout)
	defer cancel()
	return s.host.HandOver(ctx, successors) == 0
}
