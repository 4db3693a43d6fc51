package admin

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// TestOperatorsAreWarnedOfLowDiskSpaceAndReplicaLag also checks that a node that reports no load statistics causes no warning.
func TestOperatorsAreWarnedOfLowDiskSpaceAndReplicaLag(t *testing.T) {
	t.Parallel()
	node := func(name string, load *plan.NodeLoad) plan.Node {
		return plan.Node{ID: name, Alive: true, Load: load, Record: &internalv1.NodeRecord{Name: name, Hosts: true, State: internalv1.NodeState_NODE_STATE_ACTIVE}}
	}
	record := &internalv1.PlacementRecord{LeaderNodeId: "n1"}
	for i, name := range []string{"n1", "n2", "n3"} {
		record.Replicas = append(record.Replicas, &internalv1.ReplicaRecord{
			ReplicaId: uint64(i + 1), NodeId: name, State: internalv1.ReplicaState_REPLICA_STATE_VOTER,
		})
	}
	view := plan.View{
		Now: time.Unix(1_000_000, 0), Replication: 3,
		Nodes:  []plan.Node{node("n1", &plan.NodeLoad{Disk: 0.5}), node("n2", &plan.NodeLoad{Disk: 0.876}), node("n3", nil)},
		Shards: []plan.Shard{{ID: 7, Record: record, Load: plan.ShardLoad{Writes: 12, Reads: 3}}},
	}
	told := newPlacementTeller(view, nil, map[string]*internalv1.LoadResponse{
		"n1": {DataBytes: 5, Replicas: []*internalv1.ReplicaLoad{{Shard: 7, Replica: 1, Leads: true, AppliedIndex: 50_000, AppliedBytes: 99}}},
		"n2": {Replicas: []*internalv1.ReplicaLoad{{Shard: 7, Replica: 2, AppliedIndex: 20_000}}},
	}).answer(nil)
	require.Equal(t, []string{
		"n2 uses 87 % of its disk: it accepts no new replicas, and its replicas move to other nodes",
		"the replica of shard 7 on n2 is 30000 log entries behind",
	}, told.GetWarnings())
	require.EqualValues(t, 5, told.GetNodes()[0].GetLoad().GetDataBytes())
	require.Nil(t, told.GetNodes()[2].GetLoad())
	shard := told.GetShards()[0]
	require.InDelta(t, 12, shard.GetLoad().GetWrites(), 0)
	require.InDelta(t, 99, shard.GetLoad().GetWrittenBytes(), 0)
	require.Zero(t, shard.GetReplicas()[0].GetLoad().GetBehind())
	require.True(t, shard.GetReplicas()[0].GetLoad().GetLeads())
	require.False(t, shard.GetReplicas()[1].GetLoad().GetLeads())
	require.Nil(t, shard.GetReplicas()[2].GetLoad())
}
