package plan

import (
	"cmp"
	"fmt"
	"iter"
	"math"
	"slices"
	"strconv"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// LeaderRank returns the position of a node's region among the preferred regions. All other nodes rank equally, after those.
//
// Everything that chooses a leader follows the same rule, so that no choice undoes another. First, the node must be able to lead.
// Second, among the voters that are able to, only those with the lowest rank qualify. Load and the origin of calls decide last.
func LeaderRank(preferred []string, node *internalv1.NodeRecord) int {
	if i := slices.Index(preferred, node.GetRegion()); i >= 0 {
		return i
	}
	return len(preferred)
}

// leadersMax is the maximum number of leader changes in one plan.
const leadersMax = 4

// leaderSteps returns steps that balance the leaders of shards with several voters across the nodes. It balances by load, or by
// the number of leaders if the load is equal or unknown. To avoid flapping, a shard's leader changes only if it can no longer
// lead, if a voter has a better LeaderRank, or if the balance clearly improves (see board.gains).
// Shards that already have a step in this plan are skipped.
func (b *board) leaderSteps(changed map[uint64]bool) []Step {
	b.share(0)
	least := math.MaxFloat64
	for _, n := range b.sorted {
		if n.fit {
			least = min(least, n.totalLoad())
		}
	}
	var steps []Step
	for g := range b.unevenlyLed(least) {
		if len(steps) == leadersMax {
			break
		}
		if len(changed) > 0 && changed[g.shard] {
			continue
		}
		if step, ok := b.leaderStep(g); ok {
			steps = append(steps, step)
		}
	}
	return steps
}

// unevenlyLed yields the shards that may benefit from a different leader. least is the lowest load of any node that can lead.
//
// If the load is known, shards without a usable leader come first. The busiest shards follow, because each transfer blocks writes
// and a few transfers should achieve as much as possible. Shards whose leader is already on the node at which most of their calls
// arrive come last.
func (b *board) unevenlyLed(least float64) iter.Seq[*group] {
	uneven := func(yield func(*group) bool) {
		for i := range b.groups {
			g := &b.groups[i]
			m, ok := leaderOf(g)
			if ok && m.node.fit && m.node.rank == 0 && !b.gains(g, m.node, least) {
				continue // even moving this shard's leader to the least loaded node would not improve the balance
			}
			if !yield(g) {
				return
			}
		}
	}
	if !b.measured {
		return uneven
	}
	leaderless := func(g *group) int { return one(g.leader.node == nil || !g.leader.node.fit) }
	atOrigin := func(g *group) int { return one(g.leader.node != nil && g.leader.node.ID == g.load.Origin) }
	return slices.Values(slices.SortedStableFunc(uneven, func(x, y *group) int {
		return cmp.Or(cmp.Compare(leaderless(y), leaderless(x)), cmp.Compare(atOrigin(x), atOrigin(y)), cmp.Compare(b.weight(y), b.weight(x)))
	}))
}

// leaderOf returns the shard's assigned leader, and false if it has none.
func leaderOf(g *group) (member, bool) { return g.leader, g.leader.node != nil }

// decided returns the voter that the placement record assigns as the shard's leader. If the shard has only one voter, that
// voter is always the leader.
func (g *group) decided() member {
	voters, last := 0, member{}
	for _, m := range g.members {
		if m.state != voter && m.state != first {
			continue
		}
		if m.node.ID == g.record.GetLeaderNodeId() {
			return m
		}
		voters, last = voters+1, m
	}
	if voters == 1 {
		return last
	}
	return member{}
}

func (b *board) leaderStep(g *group) (Step, bool) {
	best, voters, ok := b.bestLeader(g)
	if !ok || voters < 2 {
		return Step{}, false
	}
	present, decided := leaderOf(g)
	var why string
	switch {
	case !decided:
		why = "no leader is assigned"
	case present.node.damaged():
		why = present.node.name() + " has a damaged store"
	case !mayLead(present):
		why = fmt.Sprintf("%s is drained, stopping, low on disk space or unavailable", present.node.name())
	case b.view.Paused, best.node.rank > present.node.rank:
		return Step{}, false
	case best.node.rank < present.node.rank:
		why = fmt.Sprintf("region %q is preferred", best.node.region)
	case b.busy(best.node) && !b.busy(present.node):
		return Step{}, false
	case b.gains(g, present.node, best.node.totalLoad()):
		shards := " shards"
		if present.node.leads == 1 {
			shards = " shard"
		}
		why = fmt.Sprintf("%s leads %s, and this node leads %s", present.node.name(),
			b.duty(present.node, strconv.Itoa(present.node.leads)+shards), b.duty(best.node, strconv.Itoa(best.node.leads)))
	default:
		return Step{}, false
	}

	if decided {
		b.take(g, present.node)
	}
	b.give(g, best.node)
	return Step{Kind: KindLead, Shard: g.shard, Node: best.node.ID, Name: best.node.name(), Reason: why}, true
}

// mayLead reports whether a replica's node is eligible to lead. It must not be dead, drained, damaged, stopping or low on disk
// space. A liveness lease that is only briefly missing does not disqualify it.
func mayLead(m member) bool {
	return !m.node.dead() && !m.node.lost && !m.node.damaged() && m.node.Record.GetState() == active
}

// bestLeader returns the best voter to lead a shard, among those whose nodes have been alive for Policy.LeadAfter.
func (b *board) bestLeader(g *group) (best member, voters int, ok bool) {
	for _, m := range g.members {
		if m.state != voter {
			continue
		}
		voters++
		if m.node.fit && (!ok || b.compareLeaders(m.node, best.node) < 0) {
			best, ok = m, true
		}
	}
	return best, voters, ok
}

// compareLeaders returns a negative number if x is the better leader. It prefers the lower LeaderRank, then a node whose CPUs are
// not saturated, and then the lower load.
func (b *board) compareLeaders(x, y *node) int {
	return cmp.Or(cmp.Compare(x.rank, y.rank), cmp.Compare(one(b.busy(x)), one(b.busy(y))), cmp.Compare(x.totalLoad(), y.totalLoad()))
}

// canTakeLeaders reports whether a node can be given shards to lead.
func (b *board) canTakeLeaders(n *node) bool {
	return n.Alive && mayLead(member{node: n}) && b.view.Now.Sub(n.Since) >= b.policy.LeadAfter
}
