package plan_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// idleCluster returns three nodes with 17 idle shards, which the first node leads.
func idleCluster() plan.View {
	v := plan.View{Now: time.Unix(1_000_000, 0), Replication: 3}
	var replicas []*internalv1.ReplicaRecord
	for i := range uint64(3) {
		id := fmt.Sprint("n", i)
		record := &internalv1.NodeRecord{Hosts: true, State: internalv1.NodeState_NODE_STATE_ACTIVE}
		v.Nodes = append(v.Nodes, plan.Node{ID: id, Record: record, Alive: true, Load: &plan.NodeLoad{}})
		replicas = append(replicas, &internalv1.ReplicaRecord{ReplicaId: i + 1, NodeId: id, State: voter})
	}
	for i := range uint64(17) {
		v.Shards = append(v.Shards, plan.Shard{ID: i + 1, Record: &internalv1.PlacementRecord{Replicas: replicas, NextReplicaId: 4, LeaderNodeId: "n0"}})
	}
	return v
}

// converge applies the planner's steps until there are none left, and returns how often each shard's leader moved.
func converge(t *testing.T, v plan.View) map[uint64]int {
	t.Helper()
	moves := make(map[uint64]int)
	for steps := plan.Plan(v, plan.Policy{}); len(steps) > 0; steps = plan.Plan(v, plan.Policy{}) {
		for _, step := range steps {
			shard := &v.Shards[step.Shard-1]
			shard.Record = step.Placement(shard.Record)
			moves[step.Shard]++
			require.Less(t, moves[step.Shard], 10, "the leader flaps: %s", step)
		}
	}
	return moves
}

func TestLeaderMovesToTheNodeThatReceivesTheRequestsForItsShard(t *testing.T) {
	t.Parallel()
	for _, writes := range []float64{0, 30, 100, 300, 1000, 3000, 50_000} {
		v := idleCluster()
		converge(t, v)
		require.LessOrEqual(t, plan.ScoreOf(v).Leads, 1)
		hot := &v.Shards[1]
		hot.Load.Writes = writes
		converge(t, v)
		for _, origin := range []string{"n0", "n1", "n2", "n0"} {
			hot.Load.Origin, v.Paused = origin, true
			require.Empty(t, converge(t, v))
			v.Paused = false
			require.LessOrEqual(t, converge(t, v)[hot.ID], 1)
			require.Equal(t, origin, hot.Record.GetLeaderNodeId(), "%v writes per second", writes)
		}
		hot.Load = plan.ShardLoad{}
		converge(t, v)
		require.LessOrEqual(t, plan.ScoreOf(v).Leads, 1, "idle leaders are spread evenly again")
	}
}

func TestLeadersOfBusyShardsStaySpreadOutWhenAllCallsArriveAtOneNode(t *testing.T) {
	t.Parallel()
	v := idleCluster()
	for i := range 3 {
		v.Shards[1+i].Load = plan.ShardLoad{Writes: 1000, Origin: "n1"}
	}
	converge(t, v)
	leaders := make(map[string]bool)
	for _, s := range v.Shards[1:4] {
		leaders[s.Record.GetLeaderNodeId()] = true
	}
	require.Len(t, leaders, 3)
}

func TestLeadersDoNotOscillateBetweenCallerLocalityAndLoadBalancing(t *testing.T) {
	t.Parallel()
	for seed := range uint64(1000) {
		v, rng := idleCluster(), rand.New(rand.NewPCG(seed, 0))
		for range 1 + rng.IntN(12) {
			v.Shards[1+rng.IntN(16)].Load = plan.ShardLoad{Writes: float64(rng.IntN(20 << rng.IntN(10))), Origin: v.Nodes[rng.IntN(3)].ID}
		}
		converge(t, v)
	}
}
