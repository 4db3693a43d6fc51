package plan

import (
	"cmp"
	"slices"

	"github.com/flotillakv/flotilla/internal/quorum"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// group holds the replicas of one shard.
type group struct {
	shard   uint64
	record  *internalv1.PlacementRecord
	members []member // sorted by replica ID
	leader  member   // the assigned leader; its node is nil if there is none
	wanted  int      // the desired number of voters
	load    ShardLoad
	// settled is set if the shard has the desired number of replicas, all of them are voters, and no operator has requested a
	// move. onUnknownNode is set if one of the replicas is on a node that is not in the view.
	settled, onUnknownNode bool
}

// member is one replica, with its node.
type member struct {
	id    uint64
	state internalv1.ReplicaState
	node  *node
}

// Wanted returns the desired number of voters for a shard.
func Wanted(v View, s Shard) int { return odd(cmp.Or(int(s.Record.GetReplication()), v.Replication)) }

// gather updates the groups from the view. It reuses the groups whose records are unchanged since the last plan, because
// rebuilding all of them takes longer than planning.
func (b *board) gather() {
	anew := len(b.groups) == 0
	b.groups = b.groups[:min(len(b.groups), len(b.view.Shards))]
	b.groups = slices.Grow(b.groups, len(b.view.Shards)-len(b.groups))
	// On a full rebuild, many groups share one backing array for their members, because one allocation per group would take most
	// of the time.
	var members []member
	for i, s := range b.view.Shards {
		if i == len(b.groups) {
			b.groups = append(b.groups, group{})
		}
		g := &b.groups[i]
		g.load = s.Load
		if g.record == s.Record && g.shard == s.ID && !g.onUnknownNode && g.record != nil {
			continue
		}

		if replicas := len(s.Record.GetReplicas()); !anew {
			members = make([]member, 0, replicas)
		} else if cap(members)-len(members) < replicas {
			members = make([]member, 0, max(replicas, min(4*(len(b.view.Shards)-i), 4096)))
		}

		begin := len(members)
		*g = group{shard: s.ID, record: s.Record, load: s.Load, wanted: Wanted(b.view, s), settled: s.Record.GetMove() == nil}
		for _, r := range s.Record.GetReplicas() {
			members = append(members, member{r.GetReplicaId(), r.GetState(), b.node(r.GetNodeId())})
			g.settled = g.settled && r.GetState() == voter
			g.onUnknownNode = g.onUnknownNode || b.nodes[r.GetNodeId()] == nil
		}

		g.members = members[begin:len(members):len(members)]
		g.settled = g.settled && len(g.members) == g.wanted
		slices.SortFunc(g.members, func(a, b member) int { return cmp.Compare(a.id, b.id) })
		g.leader = g.decided()
	}
}

// calm reports whether a shard needs no repair: it has exactly the desired voters, no move is requested, and all of its nodes are
// healthy. Only balancing can change such a shard.
func (g *group) calm() bool {
	if !g.settled {
		return false
	}
	for _, m := range g.members {
		if !m.node.sound {
			return false
		}
	}
	return true
}

// lacksOnlyNodes reports whether a shard is healthy and stable, but has too few replicas because the cluster has too few nodes.
func (b *board) lacksOnlyNodes(g *group) bool {
	return len(g.members) < g.wanted && !g.changing() && g.record.GetMove() == nil &&
		!slices.ContainsFunc(g.members, func(m member) bool { return !m.node.sound }) &&
		!slices.ContainsFunc(b.sorted, func(n *node) bool { return !n.lost && !g.isOn(n) })
}

// where returns the members that satisfy all conditions.
func (g *group) where(conditions ...func(member) bool) []member {
	return slices.DeleteFunc(slices.Clone(g.members), func(m member) bool {
		return slices.ContainsFunc(conditions, func(holds func(member) bool) bool { return !holds(m) })
	})
}

func in(states ...internalv1.ReplicaState) func(member) bool {
	return func(m member) bool { return slices.Contains(states, m.state) }
}

func alive(m member) bool   { return m.node.Alive }
func lost(m member) bool    { return m.node.lost }
func notLost(m member) bool { return !m.node.lost }

// changing reports whether a replica change is in progress (Q3).
func (g *group) changing() bool {
	for _, m := range g.members {
		switch m.state {
		case first, adding, catchingUp, promoting, removing:
			return true
		default:
		}
	}
	return false
}

// quorate reports whether the voters that are alive are a quorum.
func (g *group) quorate() bool { return quorum.Reached(g.living(), g.voters()) }

// voters returns the number of voters in the group, whether or not their nodes are alive.
func (g *group) voters() int {
	voters := 0
	for _, m := range g.members {
		voters += one(m.state == voter)
	}
	return voters
}

func (g *group) living() int {
	living := 0
	for _, m := range g.members {
		living += one(m.state == voter && m.node.Alive)
	}
	return living
}

// quorateWith reports whether the live voters would be a quorum after promoting m.
func (g *group) quorateWith(m member) bool {
	return quorum.Reached(g.living()+one(m.node.Alive), g.voters()+1)
}

// complete reports whether all voters are alive. The planner removes a live voter only if that is true, because otherwise the
// remaining live voters might not form a quorum. A dead voter can always be removed, because that never costs a group its quorum.
// board.finishWithinRegion is the one exception.
func (g *group) complete() bool { return g.living() == g.voters() }

func one(b bool) int {
	if b {
		return 1
	}
	return 0
}
