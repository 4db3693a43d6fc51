package catalog_test

import (
	"context"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/shardstest"
)

const (
	active   = internalv1.NodeState_NODE_STATE_ACTIVE
	draining = internalv1.NodeState_NODE_STATE_DRAINING
	removed  = internalv1.NodeState_NODE_STATE_REMOVED

	first      = internalv1.ReplicaState_REPLICA_STATE_FIRST
	adding     = internalv1.ReplicaState_REPLICA_STATE_ADDING
	catchingUp = internalv1.ReplicaState_REPLICA_STATE_CATCHING_UP
	voter      = internalv1.ReplicaState_REPLICA_STATE_VOTER
)

// The Hosts method lists a shard's voters in the local region before its remote voters. Regardless of region, the leader still comes
// first and dead nodes come last.
func TestReplicasInTheLocalRegionAreListedFirst(t *testing.T) {
	t.Parallel()
	records := &internalv1.Directory{
		Revision: 1,
		Nodes: map[string]*internalv1.NodeRecord{
			"far": {State: active, Region: "west"}, "leader": {State: active, Region: "west"},
			"near": {State: active, Region: "east"}, "dead": {State: active, Region: "east", DeadSinceMs: 1},
		},
		Placements: map[uint64]*internalv1.PlacementRecord{7: {LeaderNodeId: "leader"}},
	}
	for i, node := range []string{"dead", "far", "near", "leader"} {
		records.Placements[7].Replicas = append(records.Placements[7].Replicas, &internalv1.ReplicaRecord{ReplicaId: uint64(i + 1), NodeId: node, State: voter})
	}
	for region, want := range map[string][]string{"east": {"leader", "near", "far", "dead"}, "": {"leader", "far", "near", "dead"}} {
		d := cluster.NewDirectory(region)
		d.Seed(records)
		require.Equal(t, want, d.Hosts(7), region)
	}
}

// The Hosts method lists the assigned leader first, then voters, then other replicas, and finally draining or dead nodes. It omits a
// replica that is still being added, because that replica is not running yet.
func TestReplicasAreListedInOrderOfPreference(t *testing.T) {
	t.Parallel()
	d := cluster.NewDirectory("")
	require.Empty(t, d.Hosts(7))
	require.Empty(t, d.Address("v1"))
	replica := func(id uint64, node string, state internalv1.ReplicaState) *internalv1.ReplicaRecord {
		return &internalv1.ReplicaRecord{ReplicaId: id, NodeId: node, State: state}
	}
	seed := &internalv1.Directory{
		Revision: 5,
		Nodes: map[string]*internalv1.NodeRecord{
			"v1": {State: active, PeerAddress: "a:1", RaftAddress: "a:2"}, "v2": {State: active}, "n": {State: active},
			"drained": {State: draining}, "dead": {State: active, DeadSinceMs: 1}, "new": {State: active},
		},
		Placements: map[uint64]*internalv1.PlacementRecord{7: {
			LeaderNodeId: "v2",
			Replicas: []*internalv1.ReplicaRecord{
				replica(1, "drained", voter), replica(2, "dead", voter), replica(3, "n", catchingUp),
				replica(4, "v1", voter), replica(5, "v2", voter), replica(6, "new", adding),
			},
		}},
		Cluster: &internalv1.ClusterRecord{ClusterId: "c", Level: 3},
	}
	d.Seed(seed)
	require.Equal(t, []string{"v2", "v1", "n", "drained", "dead"}, d.Hosts(7))
	require.Equal(t, "a:1", d.Address("v1"))
	require.Equal(t, "a:2", d.Node("v1").GetRaftAddress())
	require.Equal(t, "c", d.ClusterID())
	require.EqualValues(t, 3, d.Level())

	earlier := proto.CloneOf(seed)
	earlier.Revision, earlier.Nodes = 4, nil
	d.Seed(earlier)
	require.Len(t, d.Nodes(), 6, "records with an older revision are ignored (D1)")
	later := proto.CloneOf(earlier)
	later.Revision = 6
	d.Seed(later)
	require.Empty(t, d.Nodes())
}

// Nodes may be restored from disk copies of different ages. One node can then send topology records that the catalog has lost to another
// node. The receiver must discard those records from its copy of the topology (the directory), although their revision is higher than the
// catalog's.
func TestNodeDiscardsTopologyRecordsThatTheCatalogHasLost(t *testing.T) {
	t.Parallel()
	host := catalogtest.NewHost(shardstest.Start(t, prometheus.NewRegistry(), 2))
	operator := catalogtest.New(t, host, 2)
	node := follow(t, host, catalog.Config{})
	for _, state := range []internalv1.NodeState{draining, active} {
		lost := proto.CloneOf(node.directory.Records())
		lost.Revision += 1000
		lost.Nodes = map[string]*internalv1.NodeRecord{"lost": {State: active}}
		node.directory.Seed(lost)
		if state == draining {
			require.NoError(t, operator.Drain(t.Context(), catalogtest.NodeID, ""))
		} else {
			require.NoError(t, operator.Activate(t.Context(), catalogtest.NodeID))
		}
		require.Eventually(t, func() bool {
			return node.directory.Node("lost") == nil && node.directory.Node(catalogtest.NodeID).GetState() == state
		}, waitMax, waitTick)
	}
}

// The directory, a node's copy of the cluster topology, is updated and calls OnChange when a node or shard record changes. Creating a
// tenant or namespace does not update it.
func TestCachedTopologyIsUpdatedWhenANodeOrShardRecordChanges(t *testing.T) {
	t.Parallel()
	host := catalogtest.NewHost(shardstest.Start(t, prometheus.NewRegistry(), 2))
	operator := catalogtest.New(t, host, 2)
	node := follow(t, host, catalog.Config{})
	ctx := t.Context()
	told := make(chan *internalv1.Directory)
	go node.directory.OnChange(ctx, func(d *internalv1.Directory) {
		select {
		case told <- d:
		case <-ctx.Done():
		}
	})
	until := func(cond func(*internalv1.Directory) bool) {
		t.Helper()
		ctx, cancel := context.WithTimeout(ctx, waitMax)
		defer cancel()
		for {
			select {
			case d := <-told:
				if cond(d) {
					return
				}
			case <-ctx.Done():
				require.Fail(t, "OnChange did not report the expected change")
			}
		}
	}
	until(func(d *internalv1.Directory) bool { return d.GetCluster().GetClusterId() == catalogtest.ClusterID })
	require.Equal(t, []string{catalogtest.NodeID}, node.directory.Hosts(shards.SystemShard))
	require.Equal(t, []string{catalogtest.NodeID}, node.directory.Hosts(2))

	require.NoError(t, operator.Drain(ctx, catalogtest.NodeID, ""))
	until(func(d *internalv1.Directory) bool { return d.GetNodes()[catalogtest.NodeID].GetState() == draining })
	before := node.directory.Records()
	require.NoError(t, operator.CreateTenant(ctx, "t"))
	_, err := operator.CreateNamespaces(ctx, "t", []string{"a"}, limits)
	require.NoError(t, err)
	require.Same(t, before, node.directory.Records())
	require.NoError(t, operator.ChangePlacement(ctx, 2, func(p *internalv1.PlacementRecord) bool {
		p.Replicas[0].State = voter
		return true
	}))
	until(func(d *internalv1.Directory) bool { return d.GetPlacements()[2].GetReplicas()[0].GetState() == voter })
	require.ErrorIs(t, operator.Drain(ctx, "nobody", ""), cluster.ErrNodeNotFound)
	require.NoError(t, operator.NoteRoom(ctx, catalogtest.NodeID, "", false))
	require.NoError(t, operator.NoteRoom(ctx, catalogtest.NodeID, "", true))
	state := func() internalv1.NodeState {
		records, err := operator.Records(ctx)
		require.NoError(t, err)
		return records.Directory.GetNodes()[catalogtest.NodeID].GetState()
	}
	require.Equal(t, internalv1.NodeState_NODE_STATE_DRAINING, state(), "regaining disk space does not reactivate a draining node")
	require.NoError(t, operator.Activate(ctx, catalogtest.NodeID))
	require.NoError(t, operator.NoteRoom(ctx, catalogtest.NodeID, "another process", false))
	require.Equal(t, internalv1.NodeState_NODE_STATE_ACTIVE, state())
	require.NoError(t, operator.NoteRoom(ctx, catalogtest.NodeID, "", false))
	require.Equal(t, internalv1.NodeState_NODE_STATE_FULL, state())
	require.NoError(t, operator.NoteRoom(ctx, catalogtest.NodeID, "", true))
	require.NoError(t, operator.Drain(ctx, catalogtest.NodeID, "another process"))
	records, err := operator.Records(ctx)
	require.NoError(t, err)
	require.Equal(t, internalv1.NodeState_NODE_STATE_ACTIVE, records.Directory.GetNodes()[catalogtest.NodeID].GetState(), "a drain with another process's boot ID is ignored")
	change, gone := records.Change(), proto.CloneOf(records.Directory.GetNodes()[catalogtest.NodeID])
	gone.State = internalv1.NodeState_NODE_STATE_REMOVED
	change.PutNode(catalogtest.NodeID, gone)
	require.NoError(t, operator.Commit(ctx, change))
	require.ErrorIs(t, operator.Activate(ctx, catalogtest.NodeID), cluster.ErrNodeRemoved)
}
