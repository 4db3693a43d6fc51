package simulate

import (
	"cmp"
	"container/heap"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/placement/plan"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// These are short names for the replica and node states.
const (
	first      = internalv1.ReplicaState_REPLICA_STATE_FIRST
	adding     = internalv1.ReplicaState_REPLICA_STATE_ADDING
	catchingUp = internalv1.ReplicaState_REPLICA_STATE_CATCHING_UP
	caughtUp   = internalv1.ReplicaState_REPLICA_STATE_CAUGHT_UP
	voter      = internalv1.ReplicaState_REPLICA_STATE_VOTER
	removing   = internalv1.ReplicaState_REPLICA_STATE_REMOVING

	active = internalv1.NodeState_NODE_STATE_ACTIVE
)

// These constants limit the size of a synthetic cluster, so that it fits in a workstation's memory.
const (
	nodesMax  = 10_000
	shardsMax = 1_000_000
)

// Shape describes a synthetic cluster.
type Shape struct {
	Nodes, Zones, Shards int
	// Replication is how many voters a shard should have.
	Replication int
	// Regions is the number of regions, or 0 if the nodes have none. With regions, Zones is the number of zones in each.
	Regions int
}

// beginning is the start time for clusters that have no timestamps of their own.
func beginning() time.Time { return time.Unix(1_000_000_000, 0) }

// Make builds a balanced synthetic cluster. The nodes n1, n2 and so on are assigned round-robin to the zones z1, z2 and so on.
// If the shape has regions, the nodes are assigned round-robin to the regions r1, r2 and so on, and to zones within each region.
// The nodes that share a shard are chosen at random, using the given function, which must return a random number in [0, n).
func Make(shape Shape, draw func(n int) int) (plan.View, error) {
	switch {
	case shape.Nodes < 1 || shape.Nodes > nodesMax:
		return plan.View{}, fmt.Errorf("cannot simulate %d nodes: use 1 to %d", shape.Nodes, nodesMax)
	case shape.Shards < 1 || shape.Shards > shardsMax:
		return plan.View{}, fmt.Errorf("cannot simulate %d shards: use 1 to %d", shape.Shards, shardsMax)
	case shape.Zones < 1 || shape.Zones > shape.Nodes:
		return plan.View{}, fmt.Errorf("%d nodes cannot be in %d zones: use 1 to %d zones", shape.Nodes, shape.Zones, shape.Nodes)
	case shape.Regions < 0 || shape.Regions > shape.Nodes:
		return plan.View{}, fmt.Errorf("%d nodes cannot be in %d regions: use 0 to %d regions", shape.Nodes, shape.Regions, shape.Nodes)
	case shape.Replication < 1 || shape.Replication%2 == 0:
		return plan.View{}, fmt.Errorf("%d replicas survive no more failures than %d: use an odd number", shape.Replication, max(1, shape.Replication-1))
	case shape.Replication > shape.Nodes:
		return plan.View{}, fmt.Errorf("%d nodes cannot have %d replicas of a shard: use more nodes or fewer replicas", shape.Nodes, shape.Replication)
	}

	v := plan.View{Now: beginning(), Replication: shape.Replication}
	regions := max(1, shape.Regions)
	zones := make([]*zone, min(regions*shape.Zones, shape.Nodes))
	for i := range zones {
		zones[i] = &zone{zone: fmt.Sprintf("z%d", i/regions+1)}
		if shape.Regions > 0 {
			zones[i].region = fmt.Sprintf("r%d", i%regions+1)
		}
	}

	for i := range shape.Nodes {
		z := zones[i%len(zones)]
		v.Nodes = append(v.Nodes, newNode(fmt.Sprintf("n%d", i+1), z.location, v.Now.Add(-time.Hour)))
		z.put(&seat{node: i, chance: draw(seatsMax)})
	}
	leads := make([]int, shape.Nodes)
	on := make([][]int, shape.Shards)
	for id := range shape.Shards {
		on[id] = choose(zones, shape.Replication, draw)
		leads[on[id][0]]++
	}

	shareLeaders(on, leads)
	for id, nodes := range on {
		record := &internalv1.PlacementRecord{NextReplicaId: uint64(len(nodes) + 1), LeaderNodeId: v.Nodes[nodes[0]].ID}
		for i, n := range nodes {
			record.Replicas = append(record.Replicas, &internalv1.ReplicaRecord{ReplicaId: uint64(i + 1), NodeId: v.Nodes[n].ID, State: voter})
		}
		v.Shards = append(v.Shards, plan.Shard{ID: uint64(id + 1), Record: record})
	}
	converge(v)
	return v, nil
}

// converge applies the planner's steps to a newly built synthetic cluster until none are left. Steps are needed only if the zones
// differ in size, and even then only a few.
func converge(v plan.View) {
	var planner plan.Planner
	for steps := planner.Plan(v, plan.Policy{}); len(steps) > 0; steps = planner.Plan(v, plan.Policy{}) {
		for _, step := range steps {
			s := &v.Shards[step.Shard-1]
			s.Record = step.Placement(s.Record)
			if step.Replica != 0 {
				s.Record = plan.Finished(s.Record, step.Replica)
			}
		}
	}
}

// A location identifies a zone. Zone names may repeat in different regions.
type location struct{ region, zone string }

func newNode(name string, at location, since time.Time) plan.Node {
	record := &internalv1.NodeRecord{Name: name, Region: at.region, Zone: at.zone, Hosts: true, State: active}
	return plan.Node{ID: name, Alive: true, Since: since, Record: record}
}

// seatsMax is the range of the random tiebreaker between nodes with equal replica counts.
const seatsMax = 1 << 30

// seat is a node that is a candidate for a new replica, with its replica count and a random number to break ties.
type seat struct{ node, replicas, chance int }

func (s *seat) compare(other *seat) int {
	return cmp.Or(cmp.Compare(s.replicas, other.replicas), cmp.Compare(s.chance, other.chance), cmp.Compare(s.node, other.node))
}

// zone is a min-heap of a zone's nodes, ordered by replica count.
type zone struct {
	location
	seats []*seat
}

// Len, Less, Swap, Push and Pop implement heap.Interface.
func (z *zone) Len() int           { return len(z.seats) }
func (z *zone) Less(i, j int) bool { return z.seats[i].compare(z.seats[j]) < 0 }
func (z *zone) Swap(i, j int)      { z.seats[i], z.seats[j] = z.seats[j], z.seats[i] }
func (z *zone) Push(x any) {
	if s, ok := x.(*seat); ok {
		z.seats = append(z.seats, s)
	}
}

func (z *zone) Pop() any {
	last := z.seats[len(z.seats)-1]
	z.seats = z.seats[:len(z.seats)-1]
	return last
}

func (z *zone) put(s *seat) { heap.Push(z, s) }

func (z *zone) take() *seat {
	s, _ := heap.Pop(z).(*seat)
	return s
}

// choose picks the nodes for a shard's replicas as the planner does. It prefers the region and then the zone with the fewest of
// the shard's replicas, and then the node with the fewest replicas overall.
func choose(zones []*zone, replicas int, draw func(n int) int) []int {
	var nodes []int
	taken, inRegion := make(map[*zone][]*seat), make(map[string]int)
	for range replicas {
		best := slices.MinFunc(zones, func(a, b *zone) int {
			if len(a.seats) == 0 || len(b.seats) == 0 {
				return cmp.Compare(len(b.seats), len(a.seats))
			}
			return cmp.Or(cmp.Compare(inRegion[a.region], inRegion[b.region]), cmp.Compare(len(taken[a]), len(taken[b])), a.seats[0].compare(b.seats[0]))
		})
		s := best.take()
		taken[best] = append(taken[best], s)
		inRegion[best.region]++
		nodes = append(nodes, s.node)
	}
	for _, z := range zones {
		for _, s := range taken[z] {
			s.replicas, s.chance = s.replicas+1, draw(seatsMax)
			z.put(s)
		}
	}
	return nodes
}

// shareLeaders balances the leaders across the nodes. Each shard is given as a list of nodes in which the first node is the
// leader. shareLeaders reorders these lists until no shard has a follower whose node leads at least two fewer shards than the
// leader's node.
func shareLeaders(on [][]int, leads []int) {
	for changed := true; changed; {
		changed = false
		for _, nodes := range on {
			for i, n := range nodes {
				if leads[nodes[0]]-leads[n] > 1 {
					leads[nodes[0]]--
					leads[n]++
					nodes[0], nodes[i] = nodes[i], nodes[0]
					changed = true
				}
			}
		}
	}
}

// ErrNotRecorded means that the input does not describe a cluster.
var ErrNotRecorded = errors.New("it has no nodes or no shards: pass the output of `flotilla placement status -o json`")

// Recorded builds a view of a real cluster from the response of AdminService.GetPlacement. The view's current time is the latest
// timestamp in the response.
func Recorded(told *adminv1.GetPlacementResponse) (plan.View, error) {
	if len(told.GetNodes()) == 0 || len(told.GetShards()) == 0 {
		return plan.View{}, ErrNotRecorded
	}
	v := plan.View{Now: lastTime(told), Lifted: told.GetPause().GetLifted(), PreferredRegions: told.GetPreferredRegions()}
	v.Paused = told.GetPause() != nil && !v.Lifted
	for _, n := range told.GetNodes() {
		node, err := recordedNode(n, v.Now)
		if err != nil {
			return plan.View{}, err
		}
		v.Nodes = append(v.Nodes, node)
	}

	wanted := make(map[uint32]int)
	for _, s := range told.GetShards() {
		shard, err := recordedShard(s)
		if err != nil {
			return plan.View{}, err
		}
		v.Shards = append(v.Shards, shard)
		if wanted[s.GetWanted()]++; wanted[s.GetWanted()] > wanted[uint32(v.Replication)] || v.Replication == 0 {
			v.Replication = int(s.GetWanted()) // new shards get the most common replica count
		}
	}

	slices.SortFunc(v.Shards, func(a, b plan.Shard) int { return cmp.Compare(a.ID, b.ID) })
	ids := make(map[any]bool)
	for _, n := range v.Nodes {
		ids[n.ID] = true
	}

	for _, s := range v.Shards {
		ids[s.ID] = true
	}
	if len(ids) != len(v.Nodes)+len(v.Shards) {
		return plan.View{}, errors.New("it has a node or a shard twice: pass the output of a single `flotilla placement status -o json`")
	}
	return v, nil
}

func lastTime(told *adminv1.GetPlacementResponse) time.Time {
	last := beginning()
	note := func(t interface {
		IsValid() bool
		AsTime() time.Time
	},
	) {
		if t.IsValid() && t.AsTime().After(last) {
			last = t.AsTime()
		}
	}
	note(told.GetPause().GetSince())
	for _, n := range told.GetNodes() {
		note(n.GetDeadSince())
		note(n.GetDrain().GetSince())
	}
	for _, s := range told.GetShards() {
		note(s.GetMove().GetSince())
	}
	return last
}

func recordedNode(n *adminv1.PlacementNode, now time.Time) (plan.Node, error) {
	state, known := internalv1.NodeState_value["NODE_STATE_"+strings.ToUpper(n.GetState())]
	dead := n.GetDeadSince() != nil
	if n.GetId() == "" || !known && !dead {
		return plan.Node{}, fmt.Errorf("its node %q has the state %q, which this version does not know", n.GetName(), n.GetState())
	}
	node := plan.Node{ID: n.GetId(), Alive: !dead, Since: now.Add(-time.Hour), Record: &internalv1.NodeRecord{
		Name: n.GetName(), Region: n.GetRegion(), Zone: n.GetZone(), Hosts: n.GetHosts(), State: internalv1.NodeState(state),
	}}
	if dead { // the response does not say what state a dead node had before it died
		node.Since, node.Record.State, node.Record.DeadSinceMs = n.GetDeadSince().AsTime(), active, uint64(n.GetDeadSince().AsTime().UnixMilli())
	}
	if d := n.GetDrain(); d != nil {
		node.Record.Drain = &internalv1.NodeDrain{SinceMs: uint64(d.GetSince().AsTime().UnixMilli()), By: d.GetBy(), Replicas: d.GetReplicas()}
	}
	return node, nil
}

func recordedShard(s *adminv1.PlacementShard) (plan.Shard, error) {
	record := &internalv1.PlacementRecord{NextReplicaId: 1, LeaderNodeId: s.GetLeaderNodeId(), Replication: s.GetWanted()}
	for _, r := range s.GetReplicas() {
		state, known := internalv1.ReplicaState_value["REPLICA_STATE_"+strings.ToUpper(r.GetState())]
		if !known || state == 0 {
			return plan.Shard{}, fmt.Errorf("a replica of its shard %d has the state %q, which this version does not know", s.GetId(), r.GetState())
		}
		record.Replicas = append(record.Replicas, &internalv1.ReplicaRecord{ReplicaId: r.GetId(), NodeId: r.GetNodeId(), State: internalv1.ReplicaState(state)})
		record.NextReplicaId = max(record.GetNextReplicaId(), r.GetId()+1)
	}
	if m := s.GetMove(); m != nil {
		record.Move = &internalv1.ReplicaMove{FromNodeId: m.GetFromNodeId(), ToNodeId: m.GetToNodeId(), UntilMs: uint64(m.GetUntil().AsTime().UnixMilli())}
	}
	return plan.Shard{ID: s.GetId(), Record: record}, nil
}
