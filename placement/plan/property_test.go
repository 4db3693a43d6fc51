package plan_test

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// For any sequence of node events, and any interleaving of the placement loop and the nodes' agents, no step violates the policy's limits
// or the safety invariants Q1 to Q3 in doc.go. Once the events stop, every shard converges to its desired state.
func TestPlanUnderRandomEvents(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		m := newModel(t)
		m.randomEvents()
		m.converge()
		m.checkRest()
		m.checkBalance()
		// Balancing by load must not reduce any shard's replica count or zone spread.
		spread := m.crowds()
		m.measure()
		m.rest()
		for id, crowd := range m.crowds() {
			require.LessOrEqual(t, crowd, spread[id], "shard %d is in fewer zones: %v", id, m.shards[id].record)
			require.GreaterOrEqual(t, len(m.shards[id].members), m.wantedOf(m.shards[id]))
		}
	})
}

// randomEvents applies a random sequence of events, drawn from a standard set and from the given extra events. At the end, it clears the
// load report of every node.
func (m *model) randomEvents(more ...func()) {
	events := append([]func(){
		func() { m.loop() }, func() { m.loop() }, func() { m.agents() }, func() { m.agents() },
		func() {
			m.now = m.now.Add(time.Duration(rapid.IntRange(1, 200).Draw(m.t, "seconds")) * time.Second)
		},
		func() {
			if len(m.nodes) < 12 {
				m.join("")
			}
		},
		m.die, m.comeBack, m.remove, m.replace, m.stop, m.loseLog, m.addShard, m.drain, m.wish, m.pause, m.measure,
	}, more...)

	for range rapid.IntRange(0, 150).Draw(m.t, "events") {
		rapid.SampledFrom(events).Draw(m.t, "event")()
	}
	if rapid.Bool().Draw(m.t, "load stays") {
		m.rest() // planning must also terminate while nodes are overloaded, gone or drained
	}
	for _, n := range m.nodes {
		n.load = nil
	}
}

// crowds returns each shard's highest number of replicas in a single zone.
func (m *model) crowds() map[uint64]int {
	crowds := map[uint64]int{}
	for id, s := range m.shards {
		zones := map[string]int{}
		for _, r := range s.record.GetReplicas() {
			zone := m.nodes[r.GetNodeId()].record.GetZone()
			zones[zone]++
			crowds[id] = max(crowds[id], zones[zone])
		}
	}
	return crowds
}

// measure assigns random loads to the nodes and shards. Some nodes report none.
func (m *model) measure() {
	part := rapid.Float64Range(0, 1)
	for _, id := range m.ids() {
		n := m.nodes[id]
		n.load = nil
		if rapid.IntRange(0, 9).Draw(m.t, "says") > 0 {
			n.load = &plan.NodeLoad{Processor: part.Draw(m.t, "processor"), Memory: part.Draw(m.t, "memory"), Disk: part.Draw(m.t, "disk"), DiskBytes: 1000}
		}
	}
	for _, id := range slices.Sorted(maps.Keys(m.shards)) {
		m.shards[id].load = plan.ShardLoad{
			Writes: rapid.Float64Range(0, 10_000).Draw(m.t, "writes"), Reads: rapid.Float64Range(0, 10_000).Draw(m.t, "reads"),
			Applying: part.Draw(m.t, "applying"), Bytes: rapid.Uint64Range(0, 300).Draw(m.t, "bytes"),
		}
	}
}

// If all shards have about the same load, each node ends up within 10% of an equal share of the leaders. This holds for any load
// level and any initial leaders.
func TestLeadersAreSpreadEvenlyWhenShardsHaveEqualLoad(t *testing.T) {
	t.Parallel()
	const shards = 400
	for _, nodes := range []int{3, 5, 8} {
		for _, load := range []float64{0, 10, 500, 20_000} {
			chance := rand.New(rand.NewPCG(uint64(nodes), uint64(load)))
			v := largeView(nodes, shards, 0)
			for i := range v.Nodes {
				v.Nodes[i].Load = &plan.NodeLoad{Processor: 0.5}
			}
			for i, s := range v.Shards {
				on := chance.Perm(nodes)
				for r, replica := range s.Record.GetReplicas() {
					replica.NodeId = v.Nodes[on[r]].ID
				}
				s.Record.LeaderNodeId = v.Nodes[min(on[0], on[1], on[2])].ID
				v.Shards[i].Load = plan.ShardLoad{Writes: load * (0.95 + 0.1*chance.Float64()), Applying: load / 1e6}
			}
			moved := 0
			for steps := plan.Plan(v, plan.Policy{}); len(steps) > 0; steps = plan.Plan(v, plan.Policy{}) {
				for _, step := range steps {
					s := &v.Shards[step.Shard-1]
					s.Record = step.Placement(s.Record)
					if step.Replica != 0 {
						s.Record = plan.Finished(s.Record, step.Replica)
					}
					moved++
				}
				require.Less(t, moved, 3*shards, "the plan does not converge")
			}
			leads := map[string]int{}
			for _, s := range v.Shards {
				leads[s.Record.GetLeaderNodeId()]++
			}
			for _, n := range v.Nodes {
				require.InEpsilon(t, float64(shards)/float64(nodes), leads[n.ID], 0.1, "%v of %v", leads, load)
			}
		}
	}
}

func (m *model) die() {
	if n := m.pick("dies", func(n *modelNode) bool { return n.alive }); n != nil {
		n.alive, n.since = false, m.now
	}
}

func (m *model) comeBack() {
	if n := m.pick("is back", func(n *modelNode) bool { return !n.alive && !n.gone }); n != nil {
		n.alive, n.since = true, m.now
	}
}

// remove removes a node from the cluster without stopping it.
func (m *model) remove() {
	if n := m.pick("is removed", func(n *modelNode) bool { return n.record.GetState() != removed }); n != nil {
		n.record.State = removed
	}
}

// replace wipes a node, and joins a new node with the same name.
func (m *model) replace() {
	old := m.pick("is wiped", func(n *modelNode) bool { return !n.gone && m.mayVanish(n) })
	if old == nil || len(m.nodes) >= 16 {
		return
	}
	old.alive, old.gone, old.record.State = false, true, removed
	m.join(old.record.GetName())
}

// drain drains or undrains a random node.
func (m *model) drain() {
	if n := m.pick("drains", func(n *modelNode) bool { return n.record.GetState() != removed }); n != nil {
		n.record.Drain = nil
		if rapid.Bool().Draw(m.t, "empty") {
			n.record.Drain = &internalv1.NodeDrain{SinceMs: uint64(m.now.UnixMilli())}
		}
	}
}

// wish simulates an operator who moves a replica or changes a shard's replica count.
func (m *model) wish() {
	s := m.shards[rapid.SampledFrom(slices.Sorted(maps.Keys(m.shards))).Draw(m.t, "shard")]
	if rapid.Bool().Draw(m.t, "replicas") {
		s.record.Replication = rapid.SampledFrom([]uint32{0, 1, 3, 5}).Draw(m.t, "own")
		return
	}
	any := func(*modelNode) bool { return true }
	s.record.Move = &internalv1.ReplicaMove{
		FromNodeId: m.pickID("from", any), ToNodeId: m.pickID("to", any), UntilMs: uint64(m.now.Add(time.Minute).UnixMilli()),
	}
}

func (m *model) pause() {
	m.paused = rapid.Bool().Draw(m.t, "paused")
	m.lifted = m.paused && rapid.Bool().Draw(m.t, "lifted")
}

func (m *model) stop() {
	n := m.pick("stops", func(n *modelNode) bool { return n.record.GetState() != removed })
	if n != nil {
		n.record.State = rapid.SampledFrom([]internalv1.NodeState{active, draining, full}).Draw(m.t, "state")
	}
}

// loseLog simulates a voter that has lost its log.
func (m *model) loseLog() {
	id := rapid.SampledFrom(slices.Sorted(maps.Keys(m.shards))).Draw(m.t, "shard")
	s := m.shards[id]
	r := rapid.SampledFrom(s.record.GetReplicas()).Draw(m.t, "replica")
	if r.GetState() == voter && m.repairable(s, func(other *internalv1.ReplicaRecord) bool { return other == r }) {
		r.State = removing
	}
}

// addShard adds a shard whose first replica has not started yet.
func (m *model) addShard() {
	id := uint64(len(m.shards)) + 1
	if n := m.pickID("hosts", func(n *modelNode) bool { return n.alive && n.record.GetState() == active }); n != "" && id <= 8 {
		m.shards[id] = &modelShard{record: &internalv1.PlacementRecord{
			Replicas:      []*internalv1.ReplicaRecord{{ReplicaId: 1, NodeId: n, State: first}},
			NextReplicaId: 2,
		}, members: map[uint64]bool{1: true}, given: 1}
	}
}

// agents picks a random subset of the shards, and performs the placement agents' next action for each of them.
func (m *model) agents() bool {
	worked := false
	for _, id := range slices.Sorted(maps.Keys(m.shards)) {
		if rapid.Bool().Draw(m.t, "works") && m.work(m.shards[id]) {
			worked = true
		}
	}
	return worked
}

// loop simulates one round of the placement loop. It runs the planner, and checks each planned step against the invariants
// before applying the step.
func (m *model) loop() []plan.Step {
	v := m.view()
	steps := plan.Plan(v, m.policy)
	slices.Reverse(v.Nodes)
	require.Equal(m.t, steps, plan.Plan(v, m.policy), "the order of nodes does not matter")
	require.Equal(m.t, steps, m.planner.Plan(m.kept(v), m.policy), "the planner's cache does not affect the plan")
	about := map[any]bool{}
	for _, s := range steps {
		var record any = s.Shard
		if s.Shard == 0 {
			record = s.Node
		}
		require.False(m.t, about[record], "two steps on one record: %v", steps)
		about[record] = true
		require.NotEmpty(m.t, s.Reason)
		m.check(s)
		m.take(s)
	}
	m.checkBounds()
	return steps
}

// check verifies that a step respects the invariants.
func (m *model) check(s plan.Step) {
	n := m.nodes[s.Node]
	shard := m.shards[s.Shard]
	switch s.Kind {
	case plan.KindAdd:
		require.Greater(m.t, s.Replica, shard.given, "%s", s)
		shard.given = s.Replica
		require.True(m.t, n.alive && n.record.GetState() == active, "%s", s)
		if n.load != nil {
			require.Less(m.t, n.load.Disk, 0.85, "%s", s)
			require.Less(m.t, n.load.Memory, 0.90, "%s", s)
		}
		for _, r := range shard.record.GetReplicas() {
			require.NotEqual(m.t, s.Node, r.GetNodeId(), "%s", s)
		}

	case plan.KindPromote, plan.KindRemove:
		voters, living := 0, 0
		for _, r := range shard.record.GetReplicas() {
			votes := r.GetState() == voter || r.GetState() == promoting || r.GetState() == removing && shard.members[r.GetReplicaId()]
			if r.GetReplicaId() == s.Replica {
				votes = s.Kind == plan.KindPromote
			}
			if votes {
				voters++
				if m.nodes[r.GetNodeId()].alive {
					living++
				}
			}
		}
		require.Greater(m.t, living, voters/2, "Q1: %s", s)

	case plan.KindLead:
		require.True(m.t, n.alive && n.record.GetState() == active, "%s", s)
	case plan.KindLevel:
		require.Greater(m.t, s.Level, m.level)
	case plan.KindDead, plan.KindAlive, plan.KindSettle, plan.KindPause:
	}
}

// checkBounds verifies that each shard has at most one change in progress (invariant Q3), and that the policy's concurrency limits hold.
func (m *model) checkBounds() {
	coming, comingTo := 0, map[string]int{}
	for id, s := range m.shards {
		changing := 0
		for _, r := range s.record.GetReplicas() {
			switch r.GetState() {
			case adding, catchingUp:
				changing++
				if id != 1 {
					coming++
					comingTo[r.GetNodeId()]++
				}
			case first, promoting:
				changing++
			default:
				// Removals are not counted, because a replica that loses its log can be removed while another change is in
				// progress.
			}
		}
		require.LessOrEqual(m.t, changing, 1, "Q3: shard %d: %v", id, s.record)
	}
	require.LessOrEqual(m.t, coming, max(m.policy.ComingMax, len(m.nodes)/4))
	for node, n := range comingTo {
		require.LessOrEqual(m.t, n, m.policy.ComingPerNodeMax, node)
	}
}

// converge revives all nodes that can come back, and adds nodes until there are enough. It then runs placement until it
// has nothing left to do.
func (m *model) converge() {
	m.paused, m.lifted = false, false
	usable := 0
	for _, id := range m.ids() {
		n := m.nodes[id]
		if !n.gone {
			n.alive = true
		}
		if n.record.GetState() != active && n.record.GetState() != removed {
			n.record.State = active
		}
		if n.usable() {
			usable++
		}
	}
	for ; usable < m.most(); usable++ {
		m.join("")
	}
	m.rest()
}

// rest runs the placement loop and the agents until they have nothing left to do.
func (m *model) rest() {
	rest := 0
	// Stop only after six rounds without any work, which is long enough for operators' move requests to time out.
	for rounds := 0; rest < 6; rounds++ {
		require.Less(m.t, rounds, 1000, "the plan does not converge: %v", m.shards)
		rest++
		if len(m.loop()) > 0 {
			rest = 0
		}
		for _, s := range m.shards {
			for m.work(s) {
				rest = 0
			}
		}
		m.now = m.now.Add(15 * time.Second)
	}
}

// usable reports whether replicas can stay on a node.
func (n *modelNode) usable() bool {
	return n.alive && n.record.GetState() == active && n.record.GetDrain() == nil
}

// wantedOf returns the desired number of voters for a shard.
func (m *model) wantedOf(s *modelShard) int {
	if own := int(s.record.GetReplication()); own != 0 {
		return own
	}
	return m.wanted
}

// most returns the highest desired number of voters of any shard.
func (m *model) most() int {
	most := m.wanted
	for _, s := range m.shards {
		most = max(most, m.wantedOf(s))
	}
	return most
}

// checkRest verifies that every shard has exactly its desired voters, all on usable nodes.
func (m *model) checkRest() {
	for id, s := range m.shards {
		require.Nil(m.t, s.record.GetMove())
		require.Len(m.t, s.record.GetReplicas(), m.wantedOf(s), "shard %d", id)
		require.Len(m.t, s.members, m.wantedOf(s), "shard %d", id)
		for _, r := range s.record.GetReplicas() {
			require.Equal(m.t, voter, r.GetState())
			require.True(m.t, s.members[r.GetReplicaId()])
			require.True(m.t, m.nodes[r.GetNodeId()].usable())
		}
	}
	require.Empty(m.t, plan.UnderReplicated(m.view()))
}

// checkBalance verifies the spread of replicas and leaders in a cluster without regions.
func (m *model) checkBalance() {
	leads, replicas := map[string]int{}, map[string]int{}
	for _, s := range m.shards {
		for _, r := range s.record.GetReplicas() {
			replicas[r.GetNodeId()]++
		}
		leads[leaderOf(s)]++
	}

	for _, s := range m.shards {
		m.checkZones(s, replicas)
	}
	require.Zero(m.t, leads[""])
	for _, s := range m.shards {
		least := len(m.shards)
		for _, r := range s.record.GetReplicas() {
			least = min(least, leads[r.GetNodeId()])
		}
		require.LessOrEqual(m.t, leads[leaderOf(s)]-least, 1, "leaders: %v", leads)
	}
}

// leaderOf returns the node that leads a converged shard. If the shard has only one replica, that replica leads even if the placement
// record names another leader.
func leaderOf(s *modelShard) string {
	if replicas := s.record.GetReplicas(); len(replicas) == 1 {
		return replicas[0].GetNodeId()
	}
	return s.record.GetLeaderNodeId()
}

// checkZones verifies that a shard is spread over the zones as evenly as the nodes allow. It fails if a replica could move to a zone that
// has at least two fewer of the shard's replicas. One exception is allowed: the shard already survives the loss of a zone, and the target
// node has more replicas than the source node.
func (m *model) checkZones(s *modelShard, replicas map[string]int) {
	have, on := map[string]int{}, map[string]bool{}
	for _, r := range s.record.GetReplicas() {
		have[m.nodes[r.GetNodeId()].record.GetZone()]++
		on[r.GetNodeId()] = true
	}
	for _, r := range s.record.GetReplicas() {
		zone := m.nodes[r.GetNodeId()].record.GetZone()
		for _, id := range m.ids() {
			n := m.nodes[id]
			if !n.usable() || on[id] || have[zone]-have[n.record.GetZone()] < 2 {
				continue
			}
			require.LessOrEqual(m.t, have[zone], (m.wantedOf(s)-1)/2, "%s could have the replica of %s: %v", id, r.GetNodeId(), s.record)
			require.Greater(m.t, replicas[id], replicas[r.GetNodeId()], "%s could have the replica of %s: %v", id, r.GetNodeId(), s.record)
		}
	}
}
