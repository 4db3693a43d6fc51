package plan

import (
	"cmp"
	"fmt"
	"math"
	"slices"
)

// candidate is the node for one more replica of a shard: in the zone that has the
// fewest of them, with the fewest replicas of any; nil if there is none.
func (b *board) candidate(g *group, system bool) *node {
	if !b.mayCome(system) {
		return nil
	}
	var best *node
	for _, n := range b.sorted {
		if !b.takes(n, g, system) {
			continue
		}
		if best == nil || cmp.Or(cmp.Compare(inZone(g, n), inZone(g, best)), cmp.Compare(n.replicas, best.replicas)) < 0 {
			best = n
		}
	}
	return best
}

// mayCome reports whether one more replica may be on its way.
func (b *board) mayCome(system bool) bool { return system || b.coming < b.policy.ComingMax }

// takes reports whether a node may have one more replica of a shard.
func (b *board) takes(n *node, g *group, system bool) bool {
	busy := !system && n.coming >= b.policy.ComingPerNodeMax
	return !n.lost && n.Alive && n.Record.GetState() == active && !busy && !n.damaged() && n.hasCapacity(g.load.Bytes) &&
		!slices.ContainsFunc(g.members, func(m member) bool { return m.node.ID == n.ID }) // Q2
}

// inZone counts the replicas of a shard in a node's zone that stay.
func inZone(g *group, n *node) int {
	count := 0
	for _, m := range g.members {
		count += one(!m.node.lost && m.state != removing && m.node.Record.GetZone() == n.Record.GetZone())
	}
	return count
}

// spare is how many replicas of a shard may be in one zone: the others are a quorum without it.
func (g *group) spare() int { return max(1, (g.wanted-1)/2) }

// overflow is how many replicas a node has if they are so many more than another one's that a shard may be in fewer
// zones for it, as long as the loss of one leaves a quorum; else it is 0. The nodes of a small zone would have
// replicas of nearly all shards without it. Of three replicas two are never in one zone for that.
func (g *group) overflow(n *node, least int) int {
	if n.replicas > least+2*g.spare() {
		return n.replicas
	}
	return 0
}

// leaving is the one of several replicas of a shard whose leaving leaves them
// best: one on a dead node, else the one that is wanted elsewhere, else from a zone that has more than it may, one
// that is short of disk or memory, one whose node overflows, from the zone that has the most of them, and the node
// that has the most of any. Of several one that does not lead, and the youngest.
func (g *group) leaving(list []member) member {
	least := slices.MinFunc(list, func(x, y member) int { return cmp.Compare(x.node.replicas, y.node.replicas) }).node.replicas
	excess := func(m member) int { return max(0, sharing(list, m.node)-g.spare()) }
	follows := func(m member) int { return one(m.node.ID != g.record.GetLeaderNodeId()) }
	moves := func(m member) bool { return m.node.ID == g.record.GetMove().GetFromNodeId() }
	return slices.MaxFunc(list, func(x, y member) int {
		return cmp.Or(
			cmp.Compare(one(x.node.dead()), one(y.node.dead())),
			cmp.Compare(one(moves(x)), one(moves(y))),
			cmp.Compare(excess(x), excess(y)),
			cmp.Compare(one(!x.node.hasCapacity(0)), one(!y.node.hasCapacity(0))),
			cmp.Compare(g.overflow(x.node, least), g.overflow(y.node, least)),
			cmp.Compare(sharing(list, x.node), sharing(list, y.node)),
			cmp.Compare(x.node.replicas, y.node.replicas),
			cmp.Compare(follows(x), follows(y)),
			cmp.Compare(x.id, y.id),
		)
	})
}

// sharing counts the members in a node's zone.
func sharing(list []member, n *node) int {
	count := 0
	for _, m := range list {
		if m.node.Record.GetZone() == n.Record.GetZone() {
			count++
		}
	}
	return count
}

// nodesForMove is for how many nodes there may be one more move at a time.
const nodesForMove = 16

func (b *board) movesMax() int { return max(1, len(b.sorted)/nodesForMove) }

// moveSteps are the moves that begin together: one, and more in a large cluster. The next ones wait until
// these have ended.
func (b *board) moveSteps(changed map[uint64]bool) []Step {
	var steps []Step
	for range b.movesMax() {
		step, ok := b.moveStep(changed)
		if !ok {
			break
		}
		steps = append(steps, step)
		changed[step.Shard] = true
	}
	return steps
}

// moveStep adds a replica to a shard that has enough, on a node where it is better
// placed than another: shrink removes the worst placed one then. There are few
// at a time, and none while anything else is on its way. Moves come to an end: see
// newMove. A difference of one replica moves nothing.
func (b *board) moveStep(changed map[uint64]bool) (Step, bool) {
	zones := b.roomiest()
	least := math.MaxInt
	for _, nodes := range zones { //tidy:order the least is the same in any order
		least = min(least, nodes[0].replicas)
	}
	var to []*node
	for i := range b.groups {
		g := &b.groups[i]
		if !b.mayCome(i == 0) || changed[g.shard] || !g.calm() || !g.movable(least) {
			continue
		}
		voters := g.members
		var best move
		to = b.movesTo(to[:0], g, zones, i == 0)
		for _, n := range to {
			var there move
			for _, m := range voters {
				there = there.orBetter(g.newMove(m.node, n))
			}
			if there.to != nil && !g.isVain(n) {
				best = best.orBetter(there)
			}
		}
		if best.to != nil {
			why := best.why()
			best.from.replicas-- // for those that are planned with it
			return b.come(g, best.to, why), true
		}
	}
	return Step{}, false
}

// movable cheaply rules out most shards for which no move can help. least is the lowest replica count of
// any node: see newMove.
func (g *group) movable(least int) bool {
	for i, m := range g.members {
		if m.node.replicas-least > 1 || sharing(g.members[:i], m.node) > 0 {
			return true
		}
	}
	return false
}

// roomiest are the nodes that could take a replica, by zone, those with the fewest first.
func (b *board) roomiest() map[string][]*node {
	zones := make(map[string][]*node)
	for _, n := range b.sorted {
		if !n.lost && n.Alive && n.Record.GetState() == active && n.hasCapacity(0) {
			zones[n.Record.GetZone()] = append(zones[n.Record.GetZone()], n)
		}
	}
	for _, list := range zones { //tidy:order each is sorted by itself
		slices.SortStableFunc(list, func(a, b *node) int { return cmp.Compare(a.replicas, b.replicas) })
	}
	return zones
}

// movesTo are the nodes to which a move of a shard's replica could be worth it, by id: of each
// zone the one that has the fewest replicas. They are appended to a list.
func (b *board) movesTo(list []*node, g *group, zones map[string][]*node, system bool) []*node {
	for _, nodes := range zones { //tidy:order what is found is sorted
		if i := slices.IndexFunc(nodes, func(n *node) bool { return b.takes(n, g, system) }); i >= 0 {
			list = append(list, nodes[i])
		}
	}
	slices.SortFunc(list, func(a, b *node) int { return cmp.Compare(a.ID, b.ID) })
	return list
}

// move is one that is worth it, unless it is zero.
type move struct {
	from, to *node
	// zones is by how much the zone that a replica leaves has more of them than
	// the one that it comes to; shares the same of nodes.
	zones, shares int
}

// isVain reports whether another replica would leave, once there is one on a node, than one whose move there is worth it.
func (g *group) isVain(to *node) bool {
	to.replicas++
	leaves := g.leaving(append(slices.Clip(g.members), member{id: g.record.GetNextReplicaId(), state: caughtUp, node: to})).node
	to.replicas--
	return leaves == to || g.newMove(leaves, to).to == nil
}

// newMove is the move of a replica, if it is worth it. Moves end, as each lessens by how many replicas zones have
// more than they may; or else, taken together, how uneven the shares of nodes and zones are. An overflow evens
// the one by more than it makes the other uneven.
func (g *group) newMove(from, to *node) move {
	m := move{from: from, to: to, shares: from.replicas - to.replicas, zones: 1} // as between zones that differ by one
	leaves, comes := sharing(g.members, from), sharing(g.members, to)
	if from.Record.GetZone() != to.Record.GetZone() {
		m.zones = leaves - comes
	}
	switch {
	case m.zones > 1 && (leaves > g.spare() || m.shares >= 0), m.zones == 1 && m.shares > 1:
		return m
	case m.zones < 1 && comes < g.spare() && g.overflow(from, to.replicas+1) > 0:
		return m
	default:
		return move{}
	}
}

// orBetter is the better of two moves, the first if they are as good.
func (m move) orBetter(other move) move {
	if other.to == nil || m.to != nil && cmp.Or(cmp.Compare(m.zones, other.zones), cmp.Compare(m.shares, other.shares)) >= 0 {
		return m
	}
	return other
}

func (m move) why() string {
	if m.zones > 1 {
		return fmt.Sprintf("zone %q has more of the shard's replicas", m.from.Record.GetZone())
	}
	return fmt.Sprintf("%s has %d replicas, and this node has %d", m.from.name(), m.from.replicas, m.to.replicas)
}
