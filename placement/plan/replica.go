package plan

import (
	"cmp"
	"fmt"
	"slices"
)

// replicaStep returns the next change to a shard's replicas. It must be called for the system shard first, because other shards
// wait while the system shard grows.
func (b *board) replicaStep(g *group, system bool) (Step, bool) {
	step, ok := b.nextOf(g, system)
	if ok || g.changing() {
		b.anyChanging = true
	}
	if system {
		b.growing = ok && step.Kind != KindRemove || len(g.where(in(adding, catchingUp, promoting), alive)) > 0
	}
	return step, ok
}

func (b *board) nextOf(g *group, system bool) (Step, bool) {
	if g.changing() { // only one change may be in progress at a time (Q3)
		return b.giveUp(g, system)
	}
	if !g.quorate() { // a shard without a quorum is not changed (Q1)
		return Step{}, false
	}
	// If a shard has exactly the desired number of voters and no other replicas, the only step that it can need is a new replica
	// to replace one on a lost node. Skip the other rules, which saves time when a node dies and many shards are in this state.
	if g.settled {
		return b.add(g, system)
	}
	for _, rule := range []func(*group) (Step, bool){
		b.finishWithinRegion, b.dropLost, b.dropEndangering, b.makeOdd, b.replaceVoter, b.grow, b.shrink, b.bring,
		func(g *group) (Step, bool) { return b.add(g, system) },
	} {
		if step, ok := rule(g); ok {
			return step, true
		}
	}
	return Step{}, false
}

// giveUp cancels the addition of a replica, by removing the replica again. It does so if the replica's node is damaged, out of disk space or
// dead, or must lose its replicas for another reason.
//
// A replica in the state PROMOTING may or may not already be a voter in the Raft group. Removing it is correct in both cases. If
// it is a voter and the group has no quorum without it, the removal simply does not commit. If it is not a voter, removing it is
// the only way to make progress.
func (b *board) giveUp(g *group, system bool) (Step, bool) {
	if len(g.where(in(removing))) > 0 || !g.quorate() {
		return Step{}, false
	}
	for _, m := range g.where(in(adding, catchingUp, promoting)) {
		switch {
		case m.node.lost:
			return b.remove(g, m, whyLost(m.node)), true
		case m.state != promoting && m.node.damaged():
			return b.remove(g, m, "its node's store is damaged"), true
		case m.state != promoting && m.node.Load != nil && m.node.Load.CopyRefused:
			return b.remove(g, m, "its node lacks the disk space for the copy"), true
		case m.state != promoting && m.node.dead() && b.candidate(g, system) != nil:
			return b.remove(g, m, "its node died before it caught up, and another node can host it"), true
		}
	}
	return Step{}, false
}

// dropLost removes a replica from a lost node, that is, a node whose replicas must be replaced. It does so if the shard has
// enough other replicas, or if the number of voters is even, in which case the extra voter adds no fault tolerance. A live voter
// is removed only while all voters are alive.
func (b *board) dropLost(g *group) (Step, bool) {
	if list := g.where(in(caughtUp), lost); len(list) > 0 {
		return b.remove(g, list[0], whyLost(list[0].node)), true
	}
	voters := g.where(in(voter))
	if len(voters)%2 == 1 && len(g.where(in(voter), notLost)) < g.wanted {
		return Step{}, false
	}
	gone := g.lostVoters()
	if len(voters) < g.wanted && b.protected(g) {
		gone = removable(gone, voters) // Q4: the shard gets an odd number of voters from makeOdd instead
	}
	if len(gone) == 0 || gone[0].node.Alive && !g.complete() {
		return Step{}, false
	}
	return b.remove(g, gone[0], whyLost(gone[0].node)), true
}

// makeOdd promotes a replica if the number of voters is even. It is the second step of growing a group or replacing a voter.
func (b *board) makeOdd(g *group) (Step, bool) {
	ready := g.where(in(caughtUp), alive)
	if len(g.where(in(voter)))%2 == 1 || len(g.where(in(voter), notLost)) >= g.wanted || len(ready) == 0 {
		return Step{}, false
	}
	return b.promote(g, ready[0], "an even number of voters adds no fault tolerance")
}

// replaceVoter takes the first of two steps that replace a voter with a replica that has caught up. The second step is taken by
// dropLost, makeOdd or finishWithinRegion.
func (b *board) replaceVoter(g *group) (Step, bool) {
	ready := g.where(in(caughtUp), alive)
	gone := g.lostVoters()
	if len(ready) == 0 || len(gone) == 0 {
		return Step{}, false
	}
	old := b.replacedBy(g, ready[0], gone)
	if old.node.Alive {
		return b.promote(g, ready[0], fmt.Sprintf("it will replace the replica on %s, which keeps voting until then", old.node.name()))
	}
	// Removing a dead voter cannot cost the group its quorum.
	return b.remove(g, old, fmt.Sprintf("%s, and its replacement on %s has caught up", whyLost(old.node), ready[0].node.name())), true
}

// grow takes the first of two steps that increase a shard's number of voters by two: it promotes one replica. makeOdd then
// promotes the other replica.
func (b *board) grow(g *group) (Step, bool) {
	ready := g.where(in(caughtUp), alive)
	voters := len(g.where(in(voter)))
	if len(ready) < 2 || voters+2 > g.wanted {
		return Step{}, false
	}
	return b.promote(g, ready[0], fmt.Sprintf("the shard has %d of %d voters, and two more have caught up", voters, g.wanted))
}

// shrink removes the worst-placed replica of a shard that has too many replicas. If that replica is a voter and the shard has no
// voter to spare, shrink first promotes its replacement. A live voter is removed only while all voters are alive.
func (b *board) shrink(g *group) (Step, bool) {
	voters, ready := g.where(in(voter), notLost), g.where(in(caughtUp), notLost)
	if len(voters)+len(ready) <= g.wanted || len(voters) < g.wanted {
		return Step{}, false
	}
	m := g.leaving(append(ready, voters...))
	if len(voters) > g.wanted {
		m = g.leaving(voters)
	}

	ready = g.where(in(caughtUp), alive)
	switch {
	case m.state == caughtUp:
		return b.remove(g, m, "the shard has enough replicas"), true
	case m.node.dead() && (len(voters) > g.wanted || len(ready) > 0):
		return b.remove(g, m, "its node is dead, and the shard has enough other replicas"), true
	case !g.complete():
		return Step{}, false
	case len(voters) > g.wanted:
		return b.remove(g, m, "the shard has enough voters without it"), true
	case len(ready) == 0:
		return Step{}, false
	}

	why := "which has a higher load"
	if to := ready[0].node; m.node.region != "" && m.node.region != to.region && (g.crowds(m.node) || g.needsReplicaNear(to)) {
		why = "to improve the spread across regions"
	}
	if !m.node.hasCapacity(0) {
		why = "which is low on disk space or memory"
	}
	if m.node.ID == g.record.GetMove().GetFromNodeId() {
		why = "as an operator requested"
	}
	return b.promote(g, ready[0], fmt.Sprintf("it will replace the replica on %s, %s", m.node.name(), why))
}

// add adds a replica to a shard that has too few.
func (b *board) add(g *group, system bool) (Step, bool) {
	have := 0
	for _, m := range g.members {
		have += one((m.state == voter || m.state == caughtUp) && !m.node.lost)
	}
	if have >= g.wanted || b.growing && !system {
		return Step{}, false
	}
	n := b.candidate(g, system)
	if n == nil {
		return Step{}, false
	}
	return b.addOn(g, n, fmt.Sprintf("the shard has %d of %d replicas", have, g.wanted)), true
}

// lostVoters returns the voters that must be replaced, in the order of their removal. Those on dead nodes come first, and then
// those in the regions with the most replicas, so that a new replica takes the place of a voter in its own region.
func (g *group) lostVoters() []member {
	list := g.where(in(voter), lost)
	slices.SortStableFunc(list, func(x, y member) int {
		return cmp.Or(cmp.Compare(one(x.node.Alive), one(y.node.Alive)), cmp.Compare(sharingRegion(g.members, y.node), sharingRegion(g.members, x.node)))
	})
	return list
}

func whyLost(n *node) string {
	switch {
	case n.Record == nil:
		return "its node is unknown"
	case n.Record.GetState() == removed:
		return "its node was removed"
	case !n.Record.GetHosts():
		return "its node no longer hosts replicas"
	case n.Record.GetDrain() != nil:
		return "its node is drained"
	default:
		return "its node has been dead for too long"
	}
}

func (b *board) promote(g *group, m member, why string) (Step, bool) {
	if !g.quorateWith(m) { // the live voters must still form a quorum afterward (Q1)
		return Step{}, false
	}
	return Step{Kind: KindPromote, Shard: g.shard, Replica: m.id, Node: m.node.ID, Name: m.node.name(), Reason: why}, true
}

func (b *board) remove(g *group, m member, why string) Step {
	m.node.replicas--
	return Step{Kind: KindRemove, Shard: g.shard, Replica: m.id, Node: m.node.ID, Name: m.node.name(), Reason: why}
}

// addOn returns a step that adds a replica on a node. It also updates the planner's counts, so that later steps of the same plan
// take the new replica into account.
func (b *board) addOn(g *group, n *node, why string) Step {
	n.replicas++
	n.coming++
	n.arriving += g.load.Bytes
	b.coming++
	switch {
	case n.region != "" && n.zone != "":
		why += fmt.Sprintf("; %s is in region %s, zone %s", n.name(), n.region, n.zone)
	case n.region != "":
		why += fmt.Sprintf("; %s is in region %s", n.name(), n.region)
	case n.zone != "":
		why += fmt.Sprintf("; %s is in zone %s", n.name(), n.zone)
	}
	return Step{Kind: KindAdd, Shard: g.shard, Replica: g.record.GetNextReplicaId(), Node: n.ID, Name: n.name(), Reason: why}
}
