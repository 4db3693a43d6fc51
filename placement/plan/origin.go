package plan

import (
	"fmt"
	"slices"
)

const (
	// idleWeight is the highest cost (see board.weight) at which a shard still counts as idle. It corresponds to about five
	// writes per second.
	idleWeight = 1.1
	// When a busy shard's leader moves to a node, leaders of idle shards move the other way to keep the balance. swapsMax limits
	// their number.
	swapsMax = 16
)

// originSteps moves the leader of one shard to the node at which most of the shard's calls arrive, which saves those calls a
// network hop. The leader keeps its LeaderRank. It must be called only if leaderSteps has found the leaders to be balanced.
func (b *board) originSteps() []Step {
	for i := range b.groups {
		g := &b.groups[i]
		if g.load.Origin == "" || !b.measured {
			continue
		}
		from, to := g.leader.node, b.node(g.load.Origin)
		if from == nil || from == to || from.rank != to.rank || !g.canBeLedBy(to) || b.busy(to) {
			continue
		}

		idle, ok := b.exchange(g, from, to)
		if !ok {
			continue
		}
		steps := []Step{{Kind: KindLead, Shard: g.shard, Node: to.ID, Name: to.name(), Reason: "most of the shard's calls arrive at this node"}}
		for _, other := range idle {
			steps = append(steps, Step{
				Kind: KindLead, Shard: other.shard, Node: from.ID, Name: from.name(),
				Reason: fmt.Sprintf("the shard is idle, and is exchanged for shard %d", g.shard),
			})
		}
		return steps
	}
	return nil
}

func (g *group) canBeLedBy(n *node) bool {
	return n.fit && g.calm() && slices.ContainsFunc(g.members, func(m member) bool { return m.node == n })
}

// exchange checks whether a shard's leader can move between two nodes without harming the balance. It returns the idle shards
// whose leaders must move in the opposite direction to compensate. ok is false if the two nodes would still be less balanced than
// before, or if leaderSteps would move the shard's leader again. The board is left unchanged.
func (b *board) exchange(g *group, from, to *node) (idle []*group, ok bool) {
	fromBefore, toBefore := *from, *to
	defer func() { *from, *to = fromBefore, toBefore }()
	loadMax := max(from.totalLoad(), to.totalLoad()) + leastGain + leadingMargin*(b.weight(g)-1)
	leadsMax := max(from.leads, to.leads)
	balanced := func() bool {
		best, _, _ := b.bestLeader(g) // there is always a result, because the target node is a candidate
		return max(from.totalLoad(), to.totalLoad()) <= loadMax && max(from.leads, to.leads) <= leadsMax && !b.gains(g, to, best.node.totalLoad())
	}
	b.take(g, from)
	b.give(g, to)
	ok = balanced()
	for i := 1; i < len(b.groups) && len(idle) < swapsMax && !ok; i++ { // skip the first group, which is the system shard
		if other := &b.groups[i]; other.leader.node == to && other.load.Origin == "" && b.weight(other) <= idleWeight && other.canBeLedBy(from) {
			b.take(other, to)
			b.give(other, from)
			idle, ok = append(idle, other), balanced()
		}
	}
	return idle, ok
}
