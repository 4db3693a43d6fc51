package plan

import (
	"fmt"
	"time"
)

// Plan returns the next steps, at most one per record. It is deterministic.
func Plan(v View, p Policy) []Step { return new(Planner).Plan(v, p) }

// A Planner plans repeatedly for one cluster, and reprocesses only the records that changed since its last plan. It compares
// records by pointer, so a shard's record must be replaced, never modified, once it has been in a view.
type Planner struct{ board board }

// Plan returns the same steps as the package-level Plan.
func (planner *Planner) Plan(v View, p Policy) []Step {
	b := &planner.board
	b.look(v, p)
	steps := b.nodeSteps()
	steps = append(steps, b.levelSteps()...)
	changed := make(map[uint64]bool)
	if v.Paused {
		return append(steps, b.leaderSteps(changed)...)
	}

	for i := range b.groups {
		if b.groups[i].calm() {
			continue
		}
		step, ok := b.replicaStep(&b.groups[i], i == 0)
		if ok {
			steps = append(steps, step)
			changed[step.Shard] = true
		}
	}

	if !b.anyChanging {
		relief := b.reliefSteps(changed)
		steps = append(steps, relief...)
		// While only some nodes have a region, a move could be pointless or could harm the spread across regions.
		if len(relief) == 0 && !b.partlyLabeled {
			steps = append(steps, b.moveSteps(changed)...)
		}
	}

	steps = append(steps, b.leaderSteps(changed)...)
	if len(steps) == 0 && !b.anyChanging {
		steps = b.originSteps()
	}
	if v.Lifted && len(steps) == 0 && !b.anyChanging {
		steps = append(steps, Step{Kind: KindPause, Reason: "nothing is left to do"})
	}
	return steps
}

// nodeSteps marks nodes as dead, or as alive again.
func (b *board) nodeSteps() []Step {
	var steps []Step
	for _, n := range b.sorted {
		noted := n.Record.GetDeadSinceMs() != 0
		switch {
		case n.Record.GetState() == removed:
		case n.Alive && noted:
			steps = append(steps, Step{Kind: KindAlive, Node: n.ID, Name: n.name(), Reason: "its heartbeats have resumed"})
		case !n.Alive && !noted && b.view.Now.Sub(n.Since) >= b.policy.DeadAfter:
			steps = append(steps, Step{Kind: KindDead, Node: n.ID, Name: n.name(), Reason: "its liveness lease has expired"})
		case noted && time.UnixMilli(int64(n.Record.GetDeadSinceMs())).Sub(b.view.Now) > b.policy.ReplaceAfter:
			// Otherwise its replicas would not be replaced until that time.
			steps = append(steps, Step{Kind: KindDead, Node: n.ID, Name: n.name(), Reason: "it was marked as dead by a clock that was ahead"})
		}
	}
	return steps
}

// levelSteps raises the feature level to the highest level that all nodes support. Dead nodes count too, because they may come
// back. The exception is a node that has been dead for a long time and has no replicas. If such a node comes back with a version
// that is too old, it cannot join.
func (b *board) levelSteps() []Step {
	if b.view.LevelHeld {
		return nil
	}
	var least *node
	for _, n := range b.sorted {
		if b.limitsLevel(n) && (least == nil || n.Record.GetLevel() < least.Record.GetLevel()) {
			least = n
		}
	}
	if least == nil || least.Record.GetLevel() <= b.view.Level {
		return nil
	}
	return []Step{{
		Kind: KindLevel, Level: least.Record.GetLevel(),
		Reason: fmt.Sprintf("all nodes support it, and %s supports no higher level", least.name()),
	}}
}

// LevelNodes returns the nodes that must support a feature level before the cluster can use it, sorted by ID.
func LevelNodes(v View, p Policy) []Node {
	b := &board{}
	b.look(v, p)
	var nodes []Node
	for _, n := range b.sorted {
		if b.limitsLevel(n) {
			nodes = append(nodes, n.Node)
		}
	}
	return nodes
}

// limitsLevel reports whether the cluster must not raise its feature level above the level that this node supports.
func (b *board) limitsLevel(n *node) bool { return n.Record.GetState() != removed && !b.forgotten(n) }

// forgotten reports whether a node can be ignored when the feature level is raised. That is the case if it has been dead for
// at least Policy.ReplaceAfter and has no replicas left.
func (b *board) forgotten(n *node) bool {
	ms := n.Record.GetDeadSinceMs()
	return !n.Alive && ms != 0 && n.replicas == 0 && b.view.Now.Sub(time.UnixMilli(int64(ms))) >= b.policy.ReplaceAfter
}

// UnderReplicated counts the shards that have fewer voters on living nodes than
// they should have.
func UnderReplicated(v View) int {
	b := newBoard(v)
	n := 0
	for i := range b.groups {
		if b.groups[i].living() < b.groups[i].wanted {
			n++
		}
	}
	return n
}
