package plan

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/flotillakv/flotilla/internal/quorum"
)

// candidate returns the best node for a new replica of a shard, or nil.
func (b *board) candidate(g *group, system bool) *node {
	if !b.mayAdd(system) {
		return nil
	}
	var best *node
	for _, n := range b.sorted {
		if b.takes(n, g, system) && (best == nil || g.compareTargets(n, best) < 0) {
			best = n
		}
	}
	if best != nil && g.crowds(best) && !b.mayCrowd(g) {
		return nil
	}
	return best
}

// compareTargets returns a negative number if x is the better node for a new replica of the shard. It prefers the region with the
// fewest of the shard's replicas, then a preferred region that has none, then the zone with the fewest, and then the node with the
// fewest replicas overall.
func (g *group) compareTargets(x, y *node) int {
	nearX, nearY := inRegion(g, x), inRegion(g, y)
	return cmp.Or(
		cmp.Compare(nearX, nearY),
		cmp.Compare(one(nearY == 0 && g.needsReplicaNear(y)), one(nearX == 0 && g.needsReplicaNear(x))),
		cmp.Compare(inZone(g, x), inZone(g, y)),
		cmp.Compare(x.replicas, y.replicas),
	)
}

// mayAdd reports whether Policy.ComingMax allows adding another replica now. The system shard is exempt.
func (b *board) mayAdd(system bool) bool { return system || b.coming < b.policy.ComingMax }

// takes reports whether a node can accept a new replica of a shard now.
func (b *board) takes(n *node, g *group, system bool) bool {
	return (system || n.coming < b.policy.ComingPerNodeMax) && n.accepts(g)
}

// accepts is like board.takes, but ignores the limit on concurrent copies.
func (n *node) accepts(g *group) bool {
	return !n.lost && n.Alive && n.Record.GetState() == active && !n.damaged() && n.hasCapacity(g.load.Bytes) &&
		!g.isOn(n) // at most one replica per node (Q2)
}

// inZone counts the shard's replicas in a node's zone, except those that are leaving.
func inZone(g *group, n *node) int {
	count := 0
	for _, m := range g.members {
		count += one(!m.node.lost && m.state != removing && sameZone(m.node, n))
	}
	return count
}

// spare returns the largest number of a shard's replicas that one zone or region may hold if the shard is to keep its quorum
// when that zone or region fails.
func (g *group) spare() int { return max(1, quorum.Tolerated(g.wanted)) }

// overflow returns a node's replica count if that count exceeds least, the lowest count among the nodes being compared, by more
// than twice g.spare(). Otherwise it returns 0.
//
// Such an imbalance justifies moving a replica off the node even if the shard then spans fewer zones, as long as the shard still
// keeps its quorum when one zone fails. Without this rule, the nodes of a small zone would host nearly every shard. The rule
// never puts two replicas of a three-replica shard in one zone.
func (g *group) overflow(n *node, least int) int {
	if n.replicas > least+2*g.spare() {
		return n.replicas
	}
	return 0
}

// leaving chooses which of a shard's replicas to remove. In order of priority, it prefers a replica that is:
//
//   - on a dead node
//   - the source of an operator's move
//   - in a region that holds so many of the replicas that its failure would cost the shard its quorum (see group.spare)
//   - in such a zone
//   - on a node that is short of disk or memory
//   - not the only replica in a preferred region (see group.needsReplicaNear)
//   - on a node with far more replicas than the others (see overflow)
//   - in the zone with the most of the shard's replicas
//   - on the node with the most replicas overall
//   - not the assigned leader
//   - the newest
func (g *group) leaving(list []member) member {
	least := slices.MinFunc(list, func(x, y member) int { return cmp.Compare(x.node.replicas, y.node.replicas) }).node.replicas
	excess := func(m member) int { return max(0, sharing(list, m.node)-g.spare()) }
	regional := labeled(list)
	regionExcess := func(m member) int { return one(regional) * max(0, sharingRegion(list, m.node)-g.spare()) }
	dispensable := func(m member) int { return one(!g.needsReplicaNear(m.node) || sharingRegion(list, m.node) > 1) }
	follows := func(m member) int { return one(m.node.ID != g.record.GetLeaderNodeId()) }
	moves := func(m member) bool { return m.node.ID == g.record.GetMove().GetFromNodeId() }
	return slices.MaxFunc(list, func(x, y member) int {
		return cmp.Or(
			cmp.Compare(one(x.node.dead()), one(y.node.dead())),
			cmp.Compare(one(moves(x)), one(moves(y))),
			cmp.Compare(regionExcess(x), regionExcess(y)),
			cmp.Compare(excess(x), excess(y)),
			cmp.Compare(one(!x.node.hasCapacity(0)), one(!y.node.hasCapacity(0))),
			cmp.Compare(dispensable(x), dispensable(y)),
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
		if sameZone(m.node, n) {
			count++
		}
	}
	return count
}

// One balancing move may run at a time for every nodesForMove nodes in the cluster.
const nodesForMove = 16

func (b *board) movesMax() int { return max(1, len(b.sorted)/nodesForMove) }

// moveSteps returns a batch of balancing moves: one, or more in a large cluster. The next batch waits until these are finished.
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

// moveStep starts one balancing move by adding an extra replica on a better node. board.shrink completes the move later by
// removing the worst-placed replica. Only a few moves run at once, and none starts while another change is in progress. Nodes
// whose replica counts differ by only one are considered balanced. The comment on newMove explains why balancing terminates.
//
// Moves that improve a shard's spread across regions come first.
func (b *board) moveStep(changed map[uint64]bool) (Step, bool) {
	zones := b.targetsByZone()
	if len(b.regions) > 1 {
		if step, ok := b.firstMove(changed, zones, b.misplaced, func(m move) bool { return m.regions != regionGain{} }); ok {
			return step, true
		}
	}
	least := math.MaxInt
	for _, nodes := range zones { //tidy:order the minimum is the same in any order
		least = min(least, nodes[0].replicas)
	}
	return b.firstMove(changed, zones, func(g *group) bool { return g.movable(least) }, func(move) bool { return true })
}

// firstMove starts the best move of the first shard that is worth examining and whose best move is wanted.
func (b *board) firstMove(changed map[uint64]bool, zones map[zoneID][]*node, examine func(*group) bool, wanted func(move) bool) (Step, bool) {
	var to []*node
	for i := range b.groups {
		g := &b.groups[i]
		if !b.mayAdd(i == 0) || changed[g.shard] || !g.calm() || !examine(g) {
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
			if there.to != nil && !g.isFutile(n) {
				best = best.orBetter(there)
			}
		}

		if best.to != nil && wanted(best) {
			why := best.why()
			best.from.replicas-- // update the count now, so that the other moves of this batch see the effect
			return b.addOn(g, best.to, why), true
		}
	}
	return Step{}, false
}

// movable is a cheap check that rules out most of the shards for which newMove would find no worthwhile move. least is the lowest
// replica count of any node that can accept replicas.
func (g *group) movable(least int) bool {
	for i, m := range g.members {
		if m.node.replicas-least > 1 || sharing(g.members[:i], m.node) > 0 {
			return true
		}
	}
	return false
}

// A zoneID identifies a zone. Zone names may repeat in different regions.
type zoneID struct{ region, zone string }

// targetsByZone returns the nodes that could accept a replica, by zone. Each list is sorted by ascending replica count.
func (b *board) targetsByZone() map[zoneID][]*node {
	zones := make(map[zoneID][]*node)
	for _, n := range b.sorted {
		if !n.lost && n.Alive && n.Record.GetState() == active && n.hasCapacity(0) {
			id := zoneID{n.region, n.zone}
			zones[id] = append(zones[id], n)
		}
	}
	for _, list := range zones { //tidy:order each list is sorted independently
		slices.SortStableFunc(list, func(a, b *node) int { return cmp.Compare(a.replicas, b.replicas) })
	}
	return zones
}

// movesTo appends to the given list the nodes to which one of a shard's replicas could move, and sorts the list by ID. From each
// zone, it takes the eligible node with the fewest replicas.
func (b *board) movesTo(list []*node, g *group, zones map[zoneID][]*node, system bool) []*node {
	for _, nodes := range zones { //tidy:order the result is sorted below
		if i := slices.IndexFunc(nodes, func(n *node) bool { return b.takes(n, g, system) }); i >= 0 {
			list = append(list, nodes[i])
		}
	}
	slices.SortFunc(list, func(a, b *node) int { return cmp.Compare(a.ID, b.ID) })
	return list
}

// move is a worthwhile move of a replica. The zero value means that there is none.
type move struct {
	from, to *node
	regions  regionGain
	// zones is the number of the shard's replicas in the source zone, minus the number in the target zone. shares is the total
	// number of replicas on the source node, minus the number on the target node.
	zones, shares int
}

// isFutile reports whether adding a replica on a node would be pointless. After the addition, board.shrink removes one of the
// shard's replicas. The addition is pointless if that would be the new replica itself, or a replica that is not worth moving to
// this node.
func (g *group) isFutile(to *node) bool {
	leaves := g.displacedBy(to)
	return leaves == to || g.newMove(leaves, to).to == nil
}

// displacedBy returns the node whose replica board.shrink would remove after a replica was added on the given node.
func (g *group) displacedBy(to *node) *node {
	to.replicas++
	leaves := g.leaving(append(slices.Clip(g.members), member{id: g.record.GetNextReplicaId(), state: caughtUp, node: to})).node
	to.replicas--
	return leaves
}

// newMove returns the move of a replica between two nodes, or the zero value if that move is not worthwhile.
//
// Balancing terminates because no move worsens a shard's spread across regions (see regionGain), and every move that does not
// improve that spread makes progress in one of two other ways. Either it reduces the number of replicas that zones
// hold beyond their limit (group.spare), or it reduces the combined imbalance of nodes and zones. That also holds for a move off
// an overloaded node (group.overflow), which improves the balance of the nodes by more than it worsens the balance of the zones.
func (g *group) newMove(from, to *node) move {
	// For a move within one zone, m.zones keeps its default of 1. Such a move does not change how the replicas are spread over
	// zones, and neither does a move between two zones whose counts differ by one.
	m := move{from: from, to: to, shares: from.replicas - to.replicas, zones: 1, regions: g.gainOf(from, to)}
	leaves, comes := sharing(g.members, from), sharing(g.members, to)
	if !sameZone(from, to) {
		m.zones = leaves - comes
	}
	switch regions := m.regions.compare(regionGain{}); {
	case regions > 0:
		return m
	case regions < 0:
		return move{}
	case m.zones > 1 && (leaves > g.spare() || m.shares >= 0), m.zones == 1 && m.shares > 1:
		return m
	case m.zones < 1 && comes < g.spare() && g.overflow(from, to.replicas+1) > 0:
		return m
	default:
		return move{}
	}
}

// orBetter returns the better of two moves, or m if they are equally good.
func (m move) orBetter(other move) move {
	if other.to == nil || m.to != nil && cmp.Or(m.regions.compare(other.regions), cmp.Compare(m.zones, other.zones), cmp.Compare(m.shares, other.shares)) >= 0 {
		return m
	}
	return other
}

func (m move) why() string {
	switch {
	case m.regions.safety > 0:
		return fmt.Sprintf("region %q holds a quorum of the shard's replicas", m.from.region)
	case m.regions.preference > 0:
		return fmt.Sprintf("the preferred region %q has no replica of the shard", m.to.region)
	case m.zones > 1:
		return fmt.Sprintf("zone %q has more of the shard's replicas", m.from.zone)
	default:
		return fmt.Sprintf("%s has %d replicas, and this node has %d", m.from.name(), m.from.replicas, m.to.replicas)
	}
}
