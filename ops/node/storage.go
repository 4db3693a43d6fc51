package node

import (
	"context"
	"errors"
	"fmt"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/ops/data/repair"
	"github.com/flotillakv/flotilla/ops/data/rollback"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/raft/transport"
	"github.com/flotillakv/flotilla/shards/store"
)

// storage owns the store and the replicas.
type storage struct {
	*localNode
	ports     *ports
	telemetry *telemetry
	peers     *peerClient

	store  *store.Store // until the host takes it over
	host   *host.Host   // nil on a gateway-only node
	repair *repair.Repairer
	// lostUpTo is for host.Config.
	lostUpTo func() uint64
}

func (s *storage) repairConfig() repair.Config {
	return repair.Config{
		Dir: s.currentDir, Host: s.currentHost, HostConfig: s.hostConfig, StoreConfig: s.storeConfig, IsOnlyNode: s.isOnlyNode,
		Directory: s.directory, Log: s.log, AcceptOlderCopy: s.cfg.AcceptOlderCopy,
	}
}

func (s *storage) rollbackConfig() rollback.Config {
	return rollback.Config{
		Dir: s.currentDir, Host: s.currentHost, Directory: s.directory, Log: s.log, BootID: s.bootID, DataDir: s.cfg.DataDir,
		AcceptOlderCopy: s.cfg.AcceptOlderCopy, Standalone: s.cfg.standalone(), HelloValidFor: 2 * helloTimeout,
		KnownAddresses: s.peers.knownAddresses, PeerAddress: s.peers.peerAddress, Replaceable: s.replaceable, Damaged: s.repair.Damaged.All,
	}
}

func (s *storage) currentDir() *datadir.Dir { return s.dir }

func (s *storage) currentHost() *host.Host { return s.host }

func (s *storage) openStore(context.Context) (func() error, error) {
	if !s.cfg.hosts() {
		return noStop, nil
	}
	st, err := s.repair.OpenStore()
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
	cfg.Dir, cfg.Logger, cfg.OnFatal, cfg.Verify = s.dir.State(), s.log, s.life.fail, s.repair.Verify
	if cfg.Exit = s.cfg.System.Exit; cfg.FS == nil {
		cfg.FS = s.cfg.System.FS
	}
	return cfg
}

func (s *storage) repairLogs(context.Context) (func() error, error) {
	return noStop, s.repair.RepairLogs()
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
			Listener: s.peers.links.Listen(raftListener, raft.socket), TLS: s.peers.auth.policy,
			Resolve: s.peers.raftAddress, Dial: s.peers.connect, ServeLink: s.peers.links.Serve, Revocations: s.guard,
			Source: sourceIP(s.cfg.ListenRaft), SnapshotBytesPerSecond: s.cfg.SnapshotBytesPerSecond, Log: s.log,
		}, s.metrics)
	}
	cfg.Slow, cfg.LostUpTo = s.telemetry.slow, s.lostUpTo
	if !s.cfg.standalone() {
		cfg.Ask = s.peers.queryReplica
	}
	host, err := host.Start(ctx, cfg, s.store, s.dir, s.metrics, s.log, s.life.fail)
	if err != nil {
		return nil, err
	}
	s.host, s.store = host, nil // a store that is replaced must not stay in memory
	s.repair.FindDamaged()
	s.metrics.MustRegister(s.repair.Collectors()...)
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
	cfg.Watch = s.cfg.watchBuffers()
	cfg.NodeID, cfg.Dir, cfg.LogStores = s.id(), s.dir.Raft(), s.dir.Identity().LogStoreShards
	cfg.FS, cfg.Now, cfg.Exit = s.cfg.System.FS, s.cfg.System.Now, s.cfg.System.Exit
	cfg.Time = s.clusterTime
	cfg.FreeBytes, cfg.ReserveBytes = s.freeBytes, s.cfg.Disk.WithDefaults().LowBytes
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
			if missing.Partly { // rollback.Check has already logged it
				continue
			}
			s.repair.ReportMissingLog(r, missing)
			continue
		} else if ok {
			return fmt.Errorf("%s: %w", s.host.LogDir(r.Shard), err)
		}
		if err != nil && !errors.As(err, new(*store.DamagedError)) { // see repair.Rebuilder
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

// leaderOf returns the node that leads a shard as the local replica knows it, or "".
func (s *storage) leaderOf(shard shards.ShardID) (node string) {
	if s.host != nil {
		node, _ = s.host.Leader(shard)
	}
	return node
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

// setAsideAll sets aside the diverged replicas of a node whose store and host have not started.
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
	s.peers.pool = s.peers.newPool(ctx, nil)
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
			_, _ = s.peers.refreshDirectory(ctx) // it updates the directory; SetAside fails if that is still too old
			return s.repair.SetAside(ctx, h, r, func() error { return nil })
		})
		if err != nil {
			return fmt.Errorf("compare shard %d with the cluster: %w", r.Shard, err)
		}
	}
	return nil
}

// checkSpaceForRebuild implements repair.Rebuilder.CheckSpace.
func (s *storage) checkSpaceForRebuild(ctx context.Context) error {
	free, err := s.freeBytes()
	if err != nil {
		return err
	}
	if free < sizeOf(ctx, s.dir.State())+s.cfg.Disk.WithDefaults().LowBytes {
		return errors.New("the disk has too little free space for a second copy of the store")
	}
	return nil
}
