package plan

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/flotillakv/flotilla/internal/quorum"
)

// This file has the rules that spread a shard's replicas across regions (Q4).
//
// A node without a region could be in any region, so it counts as sharing a region with every other node. In a cluster without
// regions, all nodes therefore compare as equal here, and only zones decide.

// surveyRegions derives the board's figures about regions from its nodes.
func (b *board) surveyRegions() {
	b.regions = make(map[string]int)
	with, without := false, false
	for _, n := range b.sorted {
		if n.region != "" && n.permanent() {
			b.regions[n.region]++
		}
		if !n.lost {
			with, without = with || n.region != "", without || n.region == ""
		}
	}
	b.partlyLabeled = with && without
}

// permanent reports whether a node is meant to host replicas. That includes a dead node, until an operator removes or drains it.
func (n *node) permanent() bool {
	return n.Record.GetHosts() && n.Record.GetState() != removed && n.Record.GetDrain() == nil
}

func sameRegion(a, b *node) bool { return a.region == b.region || a.region == "" || b.region == "" }

func sameZone(a, b *node) bool { return a.zone == b.zone && sameRegion(a, b) }

// sharingRegion counts the members in a node's region.
func sharingRegion(list []member, n *node) int {
	count := 0
	for _, m := range list {
		count += one(sameRegion(m.node, n))
	}
	return count
}

// inRegion counts the shard's replicas on the other nodes of a node's region, except those that are leaving.
func inRegion(g *group, n *node) int {
	count := 0
	for _, m := range g.members {
		count += one(m.node != n && !m.node.lost && m.state != removing && sameRegion(m.node, n))
	}
	return count
}

// labeled reports whether all members are on nodes that have a region.
func labeled(list []member) bool {
	return !slices.ContainsFunc(list, func(m member) bool { return m.node.region == "" })
}

// spreads reports whether the regions have enough nodes for a number of replicas, without a quorum in any of them. Dead nodes
// count, because a region that is down is expected to return.
func (b *board) spreads(replicas int) bool {
	places := 0
	for _, nodes := range b.regions { //tidy:order the sum is the same in any order
		places += min(nodes, quorum.Tolerated(replicas))
	}
	return places >= replicas
}

// protected reports whether Q4 applies to a shard: no region holds a quorum of its voters, and there are enough nodes to keep it
// that way.
func (b *board) protected(g *group) bool {
	return b.spreads(g.wanted) && !regionHasQuorum(g.where(in(voter)))
}

// regionHasQuorum reports whether one region holds a quorum of the given voters.
func regionHasQuorum(voters []member) bool {
	return slices.ContainsFunc(voters, func(m member) bool { return quorum.Reached(sharingRegion(voters, m.node), len(voters)) })
}

// removable returns the candidates that can be removed from the given voters without leaving a quorum in one region.
func removable(candidates, voters []member) []member {
	return slices.DeleteFunc(slices.Clone(candidates), func(m member) bool {
		return regionHasQuorum(slices.DeleteFunc(slices.Clone(voters), func(other member) bool { return other.id == m.id }))
	})
}

// replacedBy returns the lost voter whose place a replica takes. It keeps a dead voter that Q4 requires, if there is another choice.
func (b *board) replacedBy(g *group, ready member, gone []member) member {
	if b.protected(g) {
		if safe := removable(gone, append(g.where(in(voter)), ready)); len(safe) > 0 {
			return safe[0]
		}
	}
	return gone[0]
}

// finishWithinRegion applies if a voter is down while a shard has too many voters, because a replica is moving or the replica
// count was lowered. It removes a voter from a region that has too many. The other rules would remove the dead voter instead, and
// so leave that region with a quorum.
//
// The removed voter may be alive, if the other live voters form a quorum. During a move they always do, because the number of
// voters is even, so the quorum shrinks too.
func (b *board) finishWithinRegion(g *group) (Step, bool) {
	voters := g.where(in(voter))
	down := func(m member) bool { return !m.node.Alive && (m.node.dead() || m.node.lost) }
	if len(voters) <= g.wanted || !slices.ContainsFunc(voters, down) || !b.protected(g) {
		return Step{}, false
	}
	safe := removable(g.where(in(voter), func(m member) bool { return sharingRegion(voters, m.node) > g.spare() }), voters)
	if len(safe) == 0 {
		return Step{}, false
	}

	m := g.leaving(safe)
	if i := slices.IndexFunc(safe, func(m member) bool { return !m.node.Alive }); i >= 0 {
		m = safe[i]
	} else if i := slices.IndexFunc(safe, lost); i >= 0 {
		m = safe[i]
	}
	if !quorum.Reached(g.living()-one(m.node.Alive), len(voters)-1) {
		return Step{}, false
	}
	return b.remove(g, m, fmt.Sprintf("the shard has enough voters, and region %q must not hold a quorum", m.node.region)), true
}

// crowds reports whether an additional replica on a node would give the node's region a quorum.
func (g *group) crowds(n *node) bool { return inRegion(g, n) >= g.spare() }

// mayCrowd reports whether a shard that lacks a replica may get it in a region that then holds a quorum. Unless Q4 forbids that,
// it is better than a missing replica. The shard still waits for a better node that is only busy with other copies.
func (b *board) mayCrowd(g *group) bool {
	if !b.spreads(g.wanted) {
		return true
	}
	return !b.protected(g) && !slices.ContainsFunc(b.sorted, func(n *node) bool { return n.accepts(g) && !g.crowds(n) })
}

// endangers reports whether a replica on a node would violate Q4, because it would take the place of a voter in another region.
// That happens if such a voter fails while a replica moves within a region.
func (b *board) endangers(g *group, n *node) bool {
	if !b.protected(g) || !g.crowds(n) {
		return false
	}
	return len(g.where(in(voter), notLost, func(m member) bool { return m.node.Alive || sameRegion(m.node, n) })) < g.wanted
}

// dropEndangering removes a replica that has caught up, if promoting it would violate Q4.
func (b *board) dropEndangering(g *group) (Step, bool) {
	for _, m := range g.where(in(caughtUp)) {
		if b.endangers(g, m.node) {
			return b.remove(g, m, fmt.Sprintf("it would give region %q a quorum", m.node.region)), true
		}
	}
	return Step{}, false
}

// needsReplicaNear reports whether a shard should have a replica in a node's region, so that it can be led from there. That is
// true of the first preferred regions, up to the size of the shard's quorum.
func (g *group) needsReplicaNear(n *node) bool { return n.preferred && n.rank < quorum.Size(g.wanted) }

// A regionGain is the effect of a replica move on a shard's spread across regions. Positive numbers are improvements.
type regionGain struct {
	// safety is the decrease in the number of replicas that regions hold beyond their limit (see group.spare).
	safety int
	// preference is the increase in the number of preferred regions that have a replica (see group.needsReplicaNear).
	preference int
}

// gainOf returns the effect of moving one of the shard's replicas between two nodes.
func (g *group) gainOf(from, to *node) regionGain {
	if from.region == to.region {
		return regionGain{}
	}
	leaves, comes := sharingRegion(g.members, from), sharingRegion(g.members, to)
	return regionGain{
		safety:     one(leaves > g.spare()) - one(comes >= g.spare()),
		preference: one(comes == 0 && g.needsReplicaNear(to)) - one(leaves == 1 && g.needsReplicaNear(from)),
	}
}

func (r regionGain) compare(other regionGain) int {
	return cmp.Or(cmp.Compare(r.safety, other.safety), cmp.Compare(r.preference, other.preference))
}

// misplaced reports whether a move to another region might improve a shard's spread across regions.
func (b *board) misplaced(g *group) bool {
	if len(b.regions) < 2 {
		return false
	}
	preferred := 0
	for i, m := range g.members {
		if sharingRegion(g.members, m.node) > g.spare() {
			return true
		}
		preferred += one(g.needsReplicaNear(m.node) && sharingRegion(g.members[:i], m.node) == 0)
	}
	return preferred < min(len(b.view.PreferredRegions), quorum.Size(g.wanted))
}
