package plan

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
)

// NodeLoad is a node's utilization, as fractions from 0 to 1.
type NodeLoad struct {
	// Processor and Memory are what it uses of both.
	Processor, Memory float64
	// Disk is its data size as a fraction of DiskBytes, the available space.
	Disk      float64
	DiskBytes uint64
	// Damaged is set while its store is damaged and not yet replaced.
	Damaged bool
}

func (n *node) damaged() bool { return n.Load != nil && n.Load.Damaged }

// ShardLoad is what a shard has to do; zero if that is not known.
type ShardLoad struct {
	// Writes are commands a second, and Reads queries on all its replicas.
	Writes, Reads float64
	// Applying is for which part of the time each replica applies, from 0 to 1.
	Applying float64
	// Bytes is what a replica of it takes on disk.
	Bytes uint64
	// Busiest are the namespaces that have the most writes.
	Busiest []NamespaceLoad
	// Origin is the ID of the node that steadily receives most of the calls, if any.
	Origin string
}

const (
	// A node is short of disk or memory from these parts on: its replicas go to others. It takes none from
	// a tenth less on, so that what has left does not come back.
	diskShort, memoryShort = 0.85, 0.90
	shortMargin            = 0.10
	// processorBusy is from when on a node is not given leaders that could as well be elsewhere.
	processorBusy = 0.85
)

// The unit of cost is leading an idle shard, about 0.25% of a CPU.
const (
	writesForOne = 50  // that cost as much, a second
	readsForOne  = 100 // likewise
	applyingOne  = 0.0025
	// leadingMargin and applyingMargin are which parts of a node's load must be gained by a change of leaders:
	// load that sways moves nothing, and nothing moves back. Nodes mostly apply the same.
	leadingMargin, applyingMargin = 0.08, 0.04
	// triflePart is which part of what is usual for the node a shard must cost at least to be given away: the
	// others hardly matter beside one that has very much to do.
	triflePart = 0.1
	// leastGain is the minimum gain. A difference of two idle leaders gains 1, and of one gains nothing.
	leastGain = 0.5
)

// weight is what leading a shard costs.
func (b *board) weight(g *group) float64 {
	if !b.measured {
		return 1
	}
	return 1 + g.load.Writes/writesForOne + g.load.Reads/readsForOne
}

// share notes what nodes have to do: of each shard but one, which may be 0, who leads it, and if load is known
// also what its replicas apply.
func (b *board) share(except uint64) {
	for i := range b.groups {
		g := &b.groups[i]
		if b.measured && g.load.Applying > 0 {
			for _, m := range g.members {
				m.node.applies += g.load.Applying
			}
		}
		if m, ok := leaderOf(g); ok && g.shard != except {
			b.give(g, m.node)
		}
	}
}

func (b *board) give(g *group, n *node) {
	n.leads++
	n.leading += b.weight(g)
	n.asked += g.load.Writes + g.load.Reads
}

func (b *board) take(g *group, n *node) {
	n.leads--
	n.leading -= b.weight(g)
	n.asked -= g.load.Writes + g.load.Reads
}

// bears returns the cost of a node's leaders and replicas, in weight units.
func (n *node) bears() float64 { return n.leading + n.applies/applyingOne }

// gains reports whether a shard is better led by another node, whose load is to, than by the one that leads it: that one
// must have clearly more to do even afterwards. Without load that is two leaders more.
func (b *board) gains(g *group, from *node, to float64) bool {
	weight := b.weight(g)
	margin := leastGain + leadingMargin*(from.leading-float64(from.leads)) + applyingMargin*from.applies/applyingOne
	return from.bears()-to-weight >= margin &&
		weight*float64(from.leads) >= triflePart*from.leading
}

// duty describes what a node has to do, as far as that is known. leads is how many shards it leads, in words.
func (b *board) duty(n *node, leads string) string {
	var load []string
	if b.measured && n.asked >= 1 {
		load = append(load, fmt.Sprintf("%.0f operations per second", n.asked))
	}
	if b.measured && n.applies >= 0.01 {
		load = append(load, fmt.Sprintf("%s CPU applying writes", percent(n.applies)))
	}
	if len(load) == 0 {
		return leads
	}
	return fmt.Sprintf("%s (%s)", leads, strings.Join(load, ", "))
}

// busy reports whether a node's CPUs are known to be saturated. A node that does not report reads would
// seem less loaded the more it leads.
func (b *board) busy(n *node) bool {
	return b.measured && (n.Load == nil || n.Load.Processor >= processorBusy)
}

// disk is the part of its disk space that a node uses, with what is on its way to it and more bytes.
func (n *node) disk(more uint64) float64 {
	if n.Load.DiskBytes == 0 {
		return n.Load.Disk
	}
	return n.Load.Disk + float64(n.arriving+more)/float64(n.Load.DiskBytes)
}

// hasCapacity reports whether a node has the disk and memory for one more replica.
func (n *node) hasCapacity(bytes uint64) bool {
	return n.Load == nil || n.disk(bytes) < diskShort-shortMargin && n.Load.Memory < memoryShort-shortMargin
}

// lacks says what a node is short of; "" if it is of nothing.
func (n *node) lacks() string {
	switch {
	case n.Load == nil:
		return ""
	case n.Load.Disk >= diskShort:
		return fmt.Sprintf("%s uses %s of its disk", n.name(), percent(n.Load.Disk))
	case n.Load.Memory >= memoryShort:
		return fmt.Sprintf("%s uses %s of its memory", n.name(), percent(n.Load.Memory))
	default:
		return ""
	}
}

// Lacks says what a node is short of, so that its replicas go to others; "" if it is of nothing.
func Lacks(n Node) string { return (&node{Node: n}).lacks() }

func percent(part float64) string { return fmt.Sprintf("%.0f %%", math.Floor(100*part)) }

// reliefSteps moves the largest replica off each node that is low on disk or memory, within the move limit.
// A replica stays if the only capacity is in the wrong zones, because losing a zone is worse.
func (b *board) reliefSteps(changed map[uint64]bool) []Step {
	if !b.findGivers() {
		return nil
	}
	var list []*group
	for i := range b.groups {
		if g := &b.groups[i]; !changed[g.shard] && slices.ContainsFunc(g.members, func(m member) bool { return m.node.gives }) && g.calm() {
			list = append(list, g)
		}
	}
	slices.SortStableFunc(list, func(x, y *group) int { return cmp.Compare(y.load.Bytes, x.load.Bytes) })
	zones := b.roomiest()
	var steps []Step
	for _, g := range list {
		system := g == &b.groups[0]
		if len(steps) == b.movesMax() || !b.mayCome(system) {
			break
		}
		from, to := b.relief(g, zones, system)
		if to == nil {
			continue
		}
		from.replicas--
		from.gives = false // until it is known what has come of it
		changed[g.shard] = true
		steps = append(steps, b.come(g, to, from.lacks()))
	}
	return steps
}

// findGivers marks the nodes that replicas are to leave, and reports whether there are any.
func (b *board) findGivers() bool {
	replicas, able, any := 0, 0, false
	for _, n := range b.sorted {
		replicas, able = replicas+n.replicas, able+one(n.sound)
	}
	for _, n := range b.sorted {
		n.gives = n.sound && n.lacks() != ""
		if n.gives && n.Load.Disk < diskShort {
			// What takes memory besides replicas does not leave with them: it keeps half its share.
			n.gives = 2*(n.replicas-1)*able >= replicas
		}
		any = any || n.gives
	}
	return any
}

// relief finds the replica of a shard that is on a node which gives, and another node for it: in its zone, or in one
// that has fewer of the shard's, and there the one that has the fewest of any.
func (b *board) relief(g *group, zones map[string][]*node, system bool) (from, to *node) {
	for _, m := range g.members {
		if !m.node.gives {
			continue
		}
		for _, n := range b.movesTo(nil, g, zones, system) {
			same := n.Record.GetZone() == m.node.Record.GetZone()
			if (same || sharing(g.members, n) < sharing(g.members, m.node)) && (to == nil || n.replicas < to.replicas) {
				from, to = m.node, n
			}
		}
	}
	return from, to
}
