package cluster

import (
	"cmp"
	"context"
	"errors"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

const (
	// firstNamespaceID is the lowest number of a tenant's namespace. Lower numbers are reserved for the platform.
	firstNamespaceID = 1024
	// replicationDefault is the default number of voters per shard.
	replicationDefault = 3
)

// Bootstrap describes a new cluster and its first node, which already runs the system shard.
type Bootstrap struct {
	// ClusterID is the cluster's UUID.
	ClusterID string
	// NodeID is the node's UUID.
	NodeID string
	// Node is the node's own description. EnsureCluster sets its state and timestamps.
	Node *internalv1.NodeRecord
	// DataShards are the shards that namespaces are placed on.
	DataShards []shards.ShardID
	// Replication is the number of voters per shard, once there are enough nodes. It must be odd. Default 3.
	Replication int
}

// EnsureCluster writes the records of a new cluster, with the first replica of each shard on its only node. For a
// cluster that predates node records, it adds the missing records. Otherwise it does nothing.
func (c *Topology) EnsureCluster(ctx context.Context, b Bootstrap) error {
	err := store.RetryConflicts(ctx, func() error { return c.ensureCluster(ctx, b) })
	if errors.Is(err, store.ErrConflict) {
		return nil // the records were written concurrently
	}
	return err
}

func (c *Topology) ensureCluster(ctx context.Context, b Bootstrap) error {
	cluster, err := c.store.ReadCluster(ctx)
	if err != nil || cluster.Message.GetClusterId() != "" {
		return err
	}
	list, err := c.allocator.DataShards(ctx)
	if err != nil {
		return err
	}
	var t store.Txn
	if !cluster.Exists() {
		cluster.Message.NextNamespaceId = firstNamespaceID
		// A new cluster has nothing to backfill.
		cluster.Message.TenantsNumbered, cluster.Message.NamespacesIndexed, cluster.Message.TenantsIndexed = true, true, true
		cluster.Message.AuditIndexed, cluster.Message.StagesChecked = true, true
		cluster.Message.RootKeyId = cmp.Or(b.Node.GetRootKeyIds()...)
		for _, id := range b.DataShards {
			t.Replace(store.ShardKey(id), 0, &internalv1.ShardRecord{})
			// The node's agent starts it.
			t.Replace(store.PlacementKey(id), 0, lonePlacement(b.NodeID, internalv1.ReplicaState_REPLICA_STATE_FIRST))
		}
	}
	for _, s := range list { // an older cluster's shards are already running
		t.Replace(store.PlacementKey(s.ID), 0, lonePlacement(b.NodeID, internalv1.ReplicaState_REPLICA_STATE_VOTER))
	}
	t.Replace(store.PlacementKey(shards.SystemShard), 0, lonePlacement(b.NodeID, internalv1.ReplicaState_REPLICA_STATE_VOTER))
	t.Replace(store.NodeKey(b.NodeID), 0, NewNode(b.Node, c.clock.Now()))
	cluster.Message.ClusterId = b.ClusterID
	cluster.Message.Level = b.Node.GetLevel()
	cluster.Message.JoinSecretId = b.Node.GetJoinSecret().GetOwnId()
	cluster.Message.Replication = uint32(cmp.Or(b.Replication, replicationDefault))
	t.Replace(store.ClusterKey, cluster.Revision, cluster.Message)
	return c.store.Commit(ctx, &t)
}

// lonePlacement returns a placement with a single replica.
func lonePlacement(node string, state internalv1.ReplicaState) *internalv1.PlacementRecord {
	return &internalv1.PlacementRecord{
		Replicas:      []*internalv1.ReplicaRecord{{ReplicaId: shards.FirstReplica, NodeId: node, State: state}},
		NextReplicaId: shards.FirstReplica + 1,
	}
}

// ClusterID returns the cluster's unique ID.
func (c *Topology) ClusterID(ctx context.Context) (string, error) {
	cluster, err := c.store.Cluster(ctx)
	return cluster.GetClusterId(), err
}
