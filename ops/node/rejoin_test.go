package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/ops/data/repair"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// afterLostDisk returns the records of a cluster in which node "old" was replaced by node "new". Shard 7 has voters on the given nodes.
func afterLostDisk(voters ...string) *internalv1.Directory {
	placed := &internalv1.PlacementRecord{}
	for _, node := range voters {
		placed.Replicas = append(placed.Replicas, &internalv1.ReplicaRecord{NodeId: node, State: internalv1.ReplicaState_REPLICA_STATE_VOTER})
	}
	return &internalv1.Directory{
		Cluster: &internalv1.ClusterRecord{Replication: 3}, Placements: map[uint64]*internalv1.PlacementRecord{7: placed},
		Nodes: map[string]*internalv1.NodeRecord{
			"a": {Hosts: true}, "b": {Hosts: true}, "new": {Hosts: true}, "old": {Hosts: true, State: internalv1.NodeState_NODE_STATE_REMOVED},
		},
	}
}

func TestReplacementNodeWaitsForTheShardsThatNeedAReplicaOnIt(t *testing.T) {
	t.Parallel()
	waits := func(records *internalv1.Directory, node string) bool {
		return len(repair.AwaitedShards(records, node)) > 0
	}
	records := afterLostDisk("a", "b", "old")
	require.True(t, waits(records, "new"))
	require.False(t, waits(records, "a"), "it has its replica")
	require.False(t, waits(afterLostDisk("a", "b", "new"), "new"))

	records.Nodes["c"] = &internalv1.NodeRecord{Hosts: true, Drain: &internalv1.NodeDrain{}}
	require.False(t, waits(records, "c"), "a draining node gets no replicas")

	two := afterLostDisk("a")
	delete(two.Nodes, "b")
	require.False(t, waits(two, "new"), "two nodes have one voter")
}

func TestRemovedNodeDiscardsItsDataOnlyIfNoShardNeedsIt(t *testing.T) {
	t.Parallel()
	retired := func(node, cluster string, records *internalv1.Directory) bool {
		return isRetired([]*internalv1.HelloResponse{{ClusterId: cluster, Directory: records}}, datadir.Identity{NodeID: node, ClusterID: "ours"})
	}
	require.True(t, retired("old", "ours", afterLostDisk("a", "b", "new")))
	require.False(t, retired("old", "ours", afterLostDisk("a", "b", "old")), "a shard still names it")
	require.False(t, retired("old", "recovered", afterLostDisk("a")), "it may have writes that the recovery lost")
	require.False(t, retired("new", "ours", afterLostDisk("a", "b")), "it was not removed")
	require.False(t, retired("unknown", "ours", afterLostDisk("a", "b")))
}
