package plan_test

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"pgregory.net/rapid"

	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

const (
	first      = internalv1.ReplicaState_REPLICA_STATE_FIRST
	adding     = internalv1.ReplicaState_REPLICA_STATE_ADDING
	catchingUp = internalv1.ReplicaState_REPLICA_STATE_CATCHING_UP
	caughtUp   = internalv1.ReplicaState_REPLICA_STATE_CAUGHT_UP
	promoting  = internalv1.ReplicaState_REPLICA_STATE_PROMOTING
	voter      = internalv1.ReplicaState_REPLICA_STATE_VOTER
	removing   = internalv1.ReplicaState_REPLICA_STATE_REMOVING

	active   = internalv1.NodeState_NODE_STATE_ACTIVE
	draining = internalv1.NodeState_NODE_STATE_DRAINING
	full     = internalv1.NodeState_NODE_STATE_FULL
	removed  = internalv1.NodeState_NODE_STATE_REMOVED
)

// model simulates a cluster. Besides the records that placement sees, it tracks the actual Raft groups, and which nodes are
// permanently gone.
type model struct {
	t      *rapid.T
	now    time.Time
	policy plan.Policy
	wanted int
	level  uint32
	paused bool
	lifted bool
	nodes  map[string]*modelNode
	joined int
	// regions lists the regions that new nodes are randomly assigned to. The preferred field lists the preferred regions for leaders.
	regions, preferred []string
	shards             map[uint64]*modelShard
	// planner is reused from one plan to the next. The field named records holds the placement records of the previous plan, so that
	// unchanged records keep their pointers and the planner's cache is exercised.
	planner plan.Planner
	records map[uint64]*internalv1.PlacementRecord
}

type modelNode struct {
	record *internalv1.NodeRecord
	alive  bool
	since  time.Time
	gone   bool // the node has lost its disk, and never comes back
	load   *plan.NodeLoad
}

type modelShard struct {
	record  *internalv1.PlacementRecord
	members map[uint64]bool // the actual Raft group: maps each replica ID to whether it is a voter
	given   uint64          // the highest replica ID so far
	load    plan.ShardLoad
}

func newModel(t *rapid.T) *model {
	m := &model{
		t: t, now: time.Unix(1_000_000, 0), wanted: rapid.SampledFrom([]int{3, 3, 3, 5, 1}).Draw(t, "replication"),
		policy: plan.Policy{}.WithDefaults(), nodes: map[string]*modelNode{}, shards: map[uint64]*modelShard{},
	}
	m.join("")
	for id := range uint64(rapid.IntRange(1, 6).Draw(t, "shards")) {
		m.shards[id+1] = &modelShard{
			record: &internalv1.PlacementRecord{
				Replicas:      []*internalv1.ReplicaRecord{{ReplicaId: 1, NodeId: "node-01", State: voter}},
				NextReplicaId: 2,
			},
			members: map[uint64]bool{1: true}, given: 1,
		}
	}
	return m
}

// join adds a node. If name is empty, the node gets a new name.
func (m *model) join(name string) {
	m.joined++
	id := fmt.Sprintf("node-%02d", m.joined)
	if name == "" {
		name = id
	}
	m.nodes[id] = &modelNode{
		record: &internalv1.NodeRecord{
			Name: name, Zone: fmt.Sprintf("z%d", rapid.IntRange(0, 3).Draw(m.t, "zone")), Hosts: true,
			Level: uint32(rapid.IntRange(int(m.level), 3).Draw(m.t, "level")), State: active,
		},
		alive: true, since: m.now,
	}
	if len(m.regions) > 0 {
		m.nodes[id].record.Region = rapid.SampledFrom(m.regions).Draw(m.t, "region")
	}
}

func (m *model) ids() []string { return slices.Sorted(maps.Keys(m.nodes)) }

// pick returns a random node that satisfies a condition, or nil if none does.
func (m *model) pick(what string, fits func(*modelNode) bool) *modelNode {
	return m.nodes[m.pickID(what, fits)]
}

func (m *model) pickID(what string, fits func(*modelNode) bool) string {
	ids := slices.DeleteFunc(m.ids(), func(id string) bool { return !fits(m.nodes[id]) })
	if len(ids) == 0 {
		return ""
	}
	return rapid.SampledFrom(ids).Draw(m.t, what)
}

// mayVanish reports whether every Raft group can regain a quorum if the node is permanently lost. The test avoids failures that placement
// cannot repair.
func (m *model) mayVanish(n *modelNode) bool {
	for _, s := range m.shards {
		if !m.repairable(s, func(r *internalv1.ReplicaRecord) bool { return m.nodes[r.GetNodeId()] == n }) {
			return false
		}
	}
	return true
}

// repairable reports whether a group can regain a quorum if it loses the replicas for which the given function returns true.
func (m *model) repairable(s *modelShard, without func(*internalv1.ReplicaRecord) bool) bool {
	voters, back := 0, 0
	for _, r := range s.record.GetReplicas() {
		if !s.members[r.GetReplicaId()] {
			continue
		}
		voters++
		if !without(r) && !m.nodes[r.GetNodeId()].gone && r.GetState() != removing {
			back++
		}
	}
	return back > voters/2
}

// view returns the view that the placement loop would build.
func (m *model) view() plan.View {
	v := plan.View{Now: m.now, Replication: m.wanted, Level: m.level, Paused: m.paused && !m.lifted, Lifted: m.lifted, PreferredRegions: m.preferred}
	for _, id := range m.ids() {
		n := m.nodes[id]
		v.Nodes = append(v.Nodes, plan.Node{ID: id, Record: n.record, Alive: n.alive, Since: n.since, Load: n.load})
	}
	for _, id := range slices.Sorted(maps.Keys(m.shards)) {
		v.Shards = append(v.Shards, plan.Shard{ID: id, Record: m.shards[id].record, Load: m.shards[id].load})
	}
	return v
}

// kept returns a view for a Planner, in which changed records are new copies and unchanged records keep their pointers.
func (m *model) kept(v plan.View) plan.View {
	v.Shards = slices.Clone(v.Shards)
	records := map[uint64]*internalv1.PlacementRecord{}
	for i, s := range v.Shards {
		records[s.ID] = m.records[s.ID]
		if !proto.Equal(records[s.ID], s.Record) {
			records[s.ID] = proto.CloneOf(s.Record)
		}
		v.Shards[i].Record = records[s.ID]
	}
	m.records = records
	return v
}

// take applies one of the planner's steps to the records.
func (m *model) take(s plan.Step) {
	switch s.Kind {
	case plan.KindDead:
		m.nodes[s.Node].record.DeadSinceMs = uint64(m.now.UnixMilli())
	case plan.KindAlive:
		m.nodes[s.Node].record.DeadSinceMs = 0
	case plan.KindPause:
		m.paused, m.lifted = true, false
	case plan.KindLevel:
		m.level = s.Level
	case plan.KindAdd, plan.KindPromote, plan.KindRemove, plan.KindLead, plan.KindSettle:
		m.shards[s.Shard].record = s.Placement(m.shards[s.Shard].record)
	}
}

// quorate reports whether a shard's Raft group has a quorum of live voters.
func (m *model) quorate(s *modelShard) bool {
	voters, living := 0, 0
	for _, r := range s.record.GetReplicas() {
		if s.members[r.GetReplicaId()] {
			voters++
			if m.nodes[r.GetNodeId()].alive {
				living++
			}
		}
	}
	return living > voters/2
}

// work simulates the agents' next action for a shard, and reports whether there was one.
func (m *model) work(s *modelShard) bool {
	if !m.quorate(s) {
		return false
	}
	for i, r := range s.record.GetReplicas() {
		living := m.nodes[r.GetNodeId()].alive
		switch r.GetState() {
		case removing:
			m.fill(r.GetNodeId(), -float64(s.load.Bytes))
			delete(s.members, r.GetReplicaId())
			s.record.Replicas = slices.Delete(s.record.Replicas, i, i+1)
		case adding:
			s.members[r.GetReplicaId()] = false
			r.State = catchingUp
		case promoting:
			if !living {
				continue
			}
			s.members[r.GetReplicaId()] = true
			r.State = voter
		case catchingUp:
			if !living {
				continue
			}
			r.State = caughtUp
			m.fill(r.GetNodeId(), float64(s.load.Bytes))
		case first:
			if !living {
				continue
			}
			s.members[r.GetReplicaId()] = true
			r.State = voter
		default:
			continue
		}
		return true
	}
	return false
}

// fill adjusts a node's reported disk usage after a replica was added or removed.
func (m *model) fill(id string, bytes float64) {
	if n := m.nodes[id]; n.load != nil && n.load.DiskBytes > 0 {
		load := *n.load
		load.Disk = max(0, load.Disk+bytes/float64(load.DiskBytes))
		n.load = &load
	}
}
