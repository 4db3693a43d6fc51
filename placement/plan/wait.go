package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// A Wait is a necessary change to a shard's replicas that is currently blocked.
type Wait struct {
	Shard uint64
	// Node is the ID of the node that the replica must leave, or "" if the shard is waiting for an additional replica.
	Node string
	// Reason explains what blocks the change.
	Reason string
}

// Waits returns the blocked changes and their reasons, in shard order.
func Waits(v View, p Policy) []Wait {
	b := &board{}
	b.look(v, p)
	var waits []Wait
	for i := range b.groups {
		g := &b.groups[i]
		if g.calm() {
			continue
		}
		system := i == 0
		reason := "placement is paused"
		if !v.Paused || g.changing() {
			if _, ok := b.replicaStep(g, system); ok {
				continue // the shard has a next step, so it is not blocked
			}
			reason = b.waitsFor(g, system)
		}
		waits = append(waits, b.waitsOf(g, reason)...)
	}
	return waits
}

// waitsOf returns one Wait for each of a shard's replicas that must leave its node. If no replica has to leave but the shard
// needs an additional replica, it returns a single Wait for that addition.
func (b *board) waitsOf(g *group, reason string) []Wait {
	var waits []Wait
	for _, m := range g.members {
		if m.node.lost || m.state == removing || m.node.ID == g.record.GetMove().GetFromNodeId() {
			waits = append(waits, Wait{Shard: g.shard, Node: m.node.ID, Reason: reason})
		}
	}
	if len(waits) == 0 && (g.changing() || b.staying(g) < g.wanted) {
		waits = append(waits, Wait{Shard: g.shard, Reason: reason})
	}
	return waits
}

// waitsFor explains why a shard that needs a change has no next step.
func (b *board) waitsFor(g *group, system bool) string {
	if !g.quorate() {
		return fmt.Sprintf("%d of the shard's %d voters are alive, so it has no quorum: start the other nodes again", g.living(), g.voters())
	}
	for _, m := range g.members {
		switch m.state {
		case first, adding, catchingUp, promoting:
			if !m.node.Alive {
				return fmt.Sprintf("%s, the target of the new replica, does not respond", m.node.name())
			}
			return fmt.Sprintf("the new replica on %s is not ready yet", m.node.name())
		case removing:
			return fmt.Sprintf("the replica on %s is being removed", m.node.name())
		default:
		}
	}

	if b.staying(g) < g.wanted {
		if b.growing && !system {
			return "the system shard gets its replicas first"
		}
		return b.whyNone(g, system)
	}

	for _, m := range g.where(in(voter)) {
		if !m.node.Alive {
			return fmt.Sprintf("%s does not respond, and a healthy replica is removed only while all others are healthy: start it again", m.node.name())
		}
	}

	if move := g.record.GetMove(); move != nil {
		return cmp.Or(b.whyNot(b.node(move.GetToNodeId()), g, system), "other replicas are copied first")
	}
	return "other replicas are copied first"
}

// staying counts a shard's replicas that have caught up and do not have to be replaced.
func (b *board) staying(g *group) int { return len(g.where(in(voter, caughtUp), notLost)) }

// whyNone explains why no node can accept a replica of a shard.
func (b *board) whyNone(g *group, system bool) string {
	if !b.mayAdd(system) {
		return "other replicas are copied first"
	}
	if i := slices.IndexFunc(b.sorted, func(n *node) bool { return b.takes(n, g, system) }); i >= 0 { // see board.mayCrowd
		if slices.ContainsFunc(b.sorted, func(n *node) bool { return n.accepts(g) && !g.crowds(n) }) {
			return "other replicas are copied first"
		}
		return fmt.Sprintf("a replica on %s would give its region a quorum: restore or add a node in another region, or remove the nodes that will not return",
			b.sorted[i].name())
	}
	const named = 4
	var why []string
	for _, n := range b.sorted {
		if n.Record.GetState() == removed || !n.Record.GetHosts() || g.isOn(n) {
			continue
		}
		if reason := b.whyNot(n, g, system); reason != "" {
			why = append(why, reason)
		}
	}
	if len(why) == 0 {
		return "every node has a replica of the shard already: start another node"
	}
	if more := len(why) - named; more > 0 {
		why = append(why[:named], fmt.Sprintf("%s cannot take it either", count(more, "other node")))
	}
	return strings.Join(why, "; ")
}

// whyNot explains why a node cannot accept a replica of a shard, or returns "" if it can.
func (b *board) whyNot(n *node, g *group, system bool) string {
	switch reason := n.unhealthy(); {
	case reason != "":
		return reason
	case !n.hasCapacity(g.load.Bytes):
		return n.capacityProblem(g.load.Bytes)
	case !system && n.coming >= b.policy.ComingPerNodeMax:
		return n.name() + " gets other replicas first"
	default:
		return ""
	}
}

// unhealthy explains why a node's state keeps it from accepting more data, or returns "" if it does not.
func (n *node) unhealthy() string {
	switch {
	case n.Record.GetState() == removed:
		return n.name() + " was removed"
	case !n.Record.GetHosts():
		return n.name() + " hosts no replicas"
	case n.Record.GetDrain() != nil:
		return n.name() + " is drained"
	case !n.Alive || n.lost:
		return n.name() + " does not respond"
	case n.damaged():
		return n.name() + " has a damaged store"
	case n.Record.GetState() == full:
		return n.name() + " has no capacity: its disk is nearly full"
	case n.Record.GetState() != active:
		return n.name() + " is about to stop"
	default:
		return ""
	}
}

// capacityProblem describes which resource a node lacks for a replica of the given size.
func (n *node) capacityProblem(bytes uint64) string {
	if n.Load.Memory >= memoryShort-shortMargin {
		return fmt.Sprintf("%s has no capacity: it uses %s of its memory, and accepts replicas only below %s", n.name(), percent(n.Load.Memory), percent(memoryShort-shortMargin))
	}
	if n.Load.CopyRefused {
		return n.name() + " has no capacity: it ran out of disk space during a copy in the last five minutes"
	}
	if n.disk(bytes) < diskShort-shortMargin {
		return fmt.Sprintf("%s has no capacity: copying the replica's %d MiB needs twice that much free space above the disk reserve", n.name(), (bytes+1<<20-1)>>20)
	}
	return fmt.Sprintf("%s has no capacity: with the replica's %d MiB %s of its disk would be used, and it accepts replicas only below %s",
		n.name(), (bytes+1<<20-1)>>20, percent(n.disk(bytes)), percent(diskShort-shortMargin))
}

// isOn reports whether a node has a replica of the shard.
func (g *group) isOn(n *node) bool {
	return slices.ContainsFunc(g.members, func(m member) bool { return m.node.ID == n.ID })
}

// drainProblem checks whether the other nodes have enough capacity for all replicas of a node that is to be drained. It assigns
// the replicas one by one, as placement would. It returns a description of the first replica that does not fit, or "" if all of
// them fit. Unless fewerZones is true, a replica does not fit where Q4 forbids it. The board treats the node as drained afterward.
func (b *board) drainProblem(n *node, fewerZones bool) string {
	if n.region != "" && n.permanent() {
		b.regions[n.region]--
	}
	n.lost = true
	for i := range b.groups {
		g := &b.groups[i]
		if !g.isOn(n) || len(g.where(notLost, func(m member) bool { return m.node != n })) >= min(g.wanted, len(g.members)) {
			continue
		}
		var to *node
		var why []string
		for _, other := range b.sorted {
			switch {
			case other == n || other.lost || other.dead() || g.isOn(other):
			case other.Record.GetState() == full:
				why = append(why, other.name()+" has no capacity: its disk is nearly full")
			case !other.hasCapacity(g.load.Bytes):
				why = append(why, other.capacityProblem(g.load.Bytes))
			case to == nil || g.compareTargets(other, to) < 0:
				to = other
			}
		}

		if to == nil {
			return fmt.Sprintf("its replica of shard %d cannot go elsewhere (%s)", g.shard, strings.Join(why, "; "))
		}
		if !fewerZones && b.protected(g) && g.crowds(to) {
			return fmt.Sprintf("its replica of shard %d could go only where it would give a region a quorum (%s)", g.shard, b.whyOnlyCrowded(g, why))
		}
		to.replicas++
		to.arriving += g.load.Bytes
	}
	return ""
}

// whyOnlyCrowded adds the dead nodes that could otherwise take a replica of a shard to the given reasons, and joins them.
func (b *board) whyOnlyCrowded(g *group, why []string) string {
	for _, n := range b.sorted {
		if n.permanent() && n.dead() && !g.isOn(n) && !g.crowds(n) {
			why = append(why, n.name()+" is dead")
		}
	}
	return cmp.Or(strings.Join(why, "; "), "no other node is available")
}
