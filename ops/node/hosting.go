package node

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/catalog"
	"github.com/flotillakv/flotilla/gateway/peer"
	"github.com/flotillakv/flotilla/ops/datadir"
	"github.com/flotillakv/flotilla/ops/internal/scrub"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/shards/transport"
	"github.com/flotillakv/flotilla/tenancy"
)

// startHost starts the engine of the node's replicas, without any.
func (n *Node) startHost(ctx context.Context) (func() error, error) {
	if !n.hosts() {
		return nothing, nil
	}
	identity, cfg := n.dir.Identity(), n.hostConfig()
	if n.ports.raft != nil {
		cfg.Transport = transport.New(transport.Config{
			NodeID: identity.NodeID, ClusterID: identity.ClusterID,
			Listener: n.ports.raft, ServerTLS: n.tls.clusterServer, ClientTLS: n.tls.clusterClient,
			Resolve: n.raftAddress, Dial: n.cfg.System.Dial,
			Source: source(n.cfg.ListenRaft), SnapshotBytesPerSecond: n.cfg.SnapshotBytesPerSecond, Log: n.cfg.Log,
		}, n.metrics)
	}
	cfg.Slow = n.slow
	if !n.alone() {
		cfg.Ask = n.askReplica
	}
	host, err := host.Start(ctx, cfg, n.store, n.dir, n.metrics, n.cfg.Log, n.fail)
	if err != nil {
		return nil, err
	}
	n.host, n.store = host, nil // a store that is replaced must not stay in memory
	n.scrubber = scrub.New(scrubbedFiles{host, n}, n.cfg.ScrubInterval, n.metrics, n.cfg.Log)
	n.comparer = scrub.NewForRows(comparedRows{n}, n.cfg.ScrubInterval, n.metrics, n.cfg.Log)
	n.noteDamaged()
	n.metrics.MustRegister(n.damaged.gauge(), n.storeDamagedGauge())
	n.metrics.MustRegister(newStoreCollector(func() store.Metrics { return host.Store().Metrics() }, n.dir.Path(), n.cfg.Disk.WithDefaults().LowBytes, host.ReadOnly))
	return func() error {
		ctx, cancel := n.life.until(ctx, shardsBy)
		defer cancel()
		if err := host.Stop(ctx); err != nil {
			n.cfg.Log.Warn("writes were cut off whose outcome was not known in time", "err", err)
		}
		return nil
	}, nil
}

// hostConfig is the part of the host's configuration that needs no running part of the node.
func (n *Node) hostConfig() host.Config {
	cfg := n.cfg.Shards
	cfg.NodeID, cfg.Dir, cfg.LogStores = n.dir.Identity().NodeID, n.dir.Raft(), n.dir.Identity().LogStoreShards
	cfg.FS, cfg.Now, cfg.Exit = n.cfg.System.FS, n.cfg.System.Now, n.cfg.System.Exit
	return cfg
}

// askReplica implements host.Asker.
func (n *Node) askReplica(ctx context.Context, node string, shard shards.ShardID, request proto.Message) (proto.Message, error) {
	return shards.Ask(ctx, otherNode{n.peers, node}, shard, tenancy.SystemTenant, shards.Linearizable, shards.Query{Request: request})
}

// otherNode is the replicas of another node.
type otherNode struct {
	pool *peer.Pool
	id   string
}

// QueryBatch implements shards.Querier.
func (o otherNode) QueryBatch(ctx context.Context, shard shards.ShardID, b *shards.QueryBatch) error {
	return o.pool.QueryBatch(ctx, o.id, shard, b)
}

// startReplicas starts the replicas that ran here before, without asking anybody:
// the catalog itself may need them. A new cluster begins with its system shard.
func (n *Node) startReplicas(context.Context) (func() error, error) {
	if err := n.noteStart(); err != nil {
		return nil, err
	}
	if !n.hosts() {
		return nothing, nil
	}
	for _, r := range n.dir.Outdated() {
		n.host.Distrust(r.Shard, r.Replica)
	}
	n.doubts = n.settlePast(n.met) != nil
	if n.bootstraps && len(n.dir.Replicas()) == 0 {
		if err := n.host.StartReplica(shards.ReplicaSpec{Shard: shards.SystemShard, Replica: shards.FirstReplica, First: true}); err != nil {
			return nil, err
		}
	} else if err := n.startKnown(n.doubts && n.dir.IsCopied()); err != nil {
		return nil, err
	}
	return nothing, datadir.EndFounding(n.dir.Path())
}

// startKnown starts the replicas that ran here before. In a copy of the directory one that has
// no other voter may have some by now: it would lead by itself, so it is not started in doubt.
func (n *Node) startKnown(inDoubt bool) error {
	for _, r := range n.dir.Replicas() {
		if inDoubt && !n.replaceable(r.Shard, r.Replica) {
			continue
		}
		err := n.host.StartReplica(shards.ReplicaSpec{Shard: r.Shard, Replica: r.Replica, Again: true})
		if missing, ok := errors.AsType[*shards.LogMissingError](err); ok && (missing.Partly || n.replaceable(r.Shard, r.Replica) || !n.isOnlyNode()) {
			if !missing.Partly { // else settlePast has told it of all
				n.damaged.add(r)
				n.cfg.Log.Error("a replica is not started and has to be replaced", "shard_id", uint64(r.Shard), "replica_id", r.Replica, "err", missing)
			}
			continue
		} else if ok {
			return fmt.Errorf("%s: %w", n.host.LogDir(r.Shard), err)
		}
		if err != nil && !errors.As(err, new(*store.DamagedError)) { // see repairStore
			return err
		}
	}
	return nil
}

// replaceable reports whether a shard has voters on other nodes, as far as is
// known, from which a new replica here would be filled.
func (n *Node) replaceable(shard shards.ShardID, replica uint64) bool {
	for _, other := range n.directory.Placement(shard).GetReplicas() {
		if other.GetReplicaId() != replica && other.GetState() == internalv1.ReplicaState_REPLICA_STATE_VOTER {
			return true
		}
	}
	return false
}

// dataShards are the shards of a cluster that is made now.
func (n *Node) dataShards() []shards.ShardID {
	count := n.cfg.DataShards
	if count == 0 {
		count = DataShardsDefault
	}
	ids := make([]shards.ShardID, count)
	for i := range ids {
		ids[i] = shards.SystemShard + 1 + shards.ShardID(i)
	}
	return ids
}

// bootstrap is what a cluster begins with that is made of this node.
func (n *Node) bootstrap() catalog.Bootstrap {
	return catalog.Bootstrap{
		ClusterID: n.dir.Identity().ClusterID, NodeID: n.dir.Identity().NodeID,
		Node: n.record(), DataShards: n.dataShards(), Replication: n.cfg.Replication,
	}
}
