package plan_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// BenchmarkPlan plans for 1,000 nodes and 100,000 shards in three cases: a balanced cluster, where every shard must be examined,
// a cluster with a new node, and a cluster with uneven load. Each case also runs with a Planner that has cached the records.
func BenchmarkPlan(b *testing.B) {
	for _, bc := range []struct {
		name   string
		joined int
		loaded bool
	}{{"at rest", 0, false}, {"a node has joined", 1, false}, {"uneven load", 0, true}} {
		b.Run(bc.name, func(b *testing.B) {
			v := largeView(1000, 100_000, bc.joined)
			if bc.loaded {
				load(v)
			}
			for b.Loop() {
				plan.Plan(v, plan.Policy{})
			}
		})
		b.Run(bc.name+", again", func(b *testing.B) {
			v := largeView(1000, 100_000, bc.joined)
			if bc.loaded {
				load(v)
			}
			var planner plan.Planner
			planner.Plan(v, plan.Policy{})
			for b.Loop() {
				planner.Plan(v, plan.Policy{})
			}
		})
	}
}

// load gives each shard a different load, and makes one node in twenty low on disk space.
func load(v plan.View) {
	for i := range v.Nodes {
		v.Nodes[i].Load = &plan.NodeLoad{Processor: 0.5, Memory: 0.5, Disk: 0.5, DiskBytes: 1 << 40}
		if i%20 == 0 {
			v.Nodes[i].Load.Disk = 0.9
		}
	}
	for i := range v.Shards {
		v.Shards[i].Load = plan.ShardLoad{Writes: float64(i * 7919 % 10_007), Reads: float64(i * 104_729 % 9973), Applying: 0.01, Bytes: uint64(i)}
	}
}

// largeView returns a cluster in ten zones. The joined argument is the number of additional, newly joined nodes, which have no replicas.
func largeView(nodes, shards, joined int) plan.View {
	v := plan.View{Now: time.Unix(1_000_000, 0), Replication: 3, Level: 1}
	for i := range nodes + joined {
		v.Nodes = append(v.Nodes, plan.Node{
			ID: fmt.Sprintf("node-%04d", i), Alive: true, Since: v.Now.Add(-time.Hour),
			Record: &internalv1.NodeRecord{Name: fmt.Sprintf("n%d", i), Zone: fmt.Sprintf("z%d", i%10), Hosts: true, Level: 1, State: active},
		})
	}
	for i := range shards {
		placed := &internalv1.PlacementRecord{NextReplicaId: 4, LeaderNodeId: v.Nodes[i%nodes].ID}
		for r := range 3 {
			placed.Replicas = append(placed.Replicas, &internalv1.ReplicaRecord{
				ReplicaId: uint64(r + 1), NodeId: v.Nodes[(i+r)%nodes].ID, State: voter,
			})
		}
		v.Shards = append(v.Shards, plan.Shard{ID: uint64(i + 1), Record: placed})
	}
	return v
}
