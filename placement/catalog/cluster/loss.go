package cluster

import (
	"context"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// RecordLoss records that the cluster continues from copied data directories, so that every shard skips the lost writes. It returns
// the floor for that. self is the calling node, and intact lists the nodes that are known not to have started from a copy.
//
// All other nodes are marked until they join again. They may find the same loss later, when clients already hold new locks, and
// RecordLoss changes nothing for a marked node.
func (c *Topology) RecordLoss(ctx context.Context, self string, intact map[string]bool) (floor uint64, err error) {
	err = c.ChangeRecords(ctx, func(records *Records, t *Change) (subject, detail string, err error) {
		cluster, nodes := proto.CloneOf(records.Directory.GetCluster()), records.Directory.GetNodes()
		if floor = cluster.GetLostUpTo(); nodes[self].GetLossRecorded() {
			return "", "", nil
		}
		var lastStartMS uint64
		for id, node := range nodes {
			lastStartMS = max(lastStartMS, node.GetBootTimeMs())
			if !intact[id] && node.GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
				node = proto.CloneOf(node)
				node.LossRecorded = true
				t.PutNode(id, node)
			}
		}
		// The same copies may have been started before, which left no trace in them. The floor must therefore grow with the time,
		// even while the next number is ahead of the clock.
		if cluster.GetNextNamespaceId() > lastStartMS && lastStartMS != 0 {
			cluster.NextNamespaceId += max(c.clock.NowMS(), lastStartMS) - lastStartMS
		}
		if floor, err = c.allocator.floorAbove(ctx, cluster); err != nil {
			return "", "", err
		}
		cluster.LostUpTo = floor
		t.PutCluster(cluster)
		return nodes[self].GetName(), "the cluster continues from copied data directories: earlier fencing tokens and receipts are invalid", nil
	})
	return floor, err
}

// SkipLost is for a recovery that may have lost writes. It returns the namespaces of each shard, and a floor above all revisions and
// fencing tokens that they can have issued. Namespaces that are created or restored later begin well above the floor.
func (c *Topology) SkipLost(ctx context.Context) (floor uint64, namespaces map[shards.ShardID][]tenancy.NamespaceID, err error) {
	cluster, err := c.store.ReadCluster(ctx)
	if err != nil {
		return 0, nil, err
	}
	if floor, err = c.allocator.floorAbove(ctx, cluster.Message); err != nil {
		return 0, nil, err
	}
	if namespaces, err = c.NamespaceIDs(ctx); err != nil {
		return 0, nil, err
	}
	return floor, namespaces, c.store.CommitOne(ctx, store.ClusterKey, cluster.Revision, cluster.Message)
}

// NamespaceIDs returns the IDs of all namespaces that have a name.
func (c *Topology) NamespaceIDs(ctx context.Context) (map[shards.ShardID][]tenancy.NamespaceID, error) {
	namespaces := make(map[shards.ShardID][]tenancy.NamespaceID)
	_, err := store.ListAs(ctx, c.store, store.Span{Prefix: store.NamespacesPrefix}, func(_ string, r store.Record[*internalv1.NamespaceRecord]) error {
		shard := shards.ShardID(r.Message.GetShardId())
		namespaces[shard] = append(namespaces[shard], tenancy.NamespaceID(r.Message.GetId()))
		return nil
	})
	return namespaces, err
}
