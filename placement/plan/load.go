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
	// Processor and Memory are the node's CPU and memory utilization.
	Processor, Memory float64
	// Disk is the size of the node's data as a fraction of DiskBytes. DiskBytes is the total space that the node can use for
	// data.
	Disk      float64
	DiskBytes uint64
	// Damaged is set while the node's store is damaged and has not been replaced yet.
	Damaged bool
	// CopyRefused is set for a while after the node has stopped copying a replica for lack of disk space.
	CopyRefused bool
}

func (n *node) damaged() bool { return n.Load != nil && n.Load.Damaged }

// ShardLoad is the load on a shard. It is zero if unknown.
type ShardLoad struct {
	// Writes is the number of commands per second. Reads is the number of queries per second, summed over all replicas.
	Writes, Reads float64
	// WrittenBytes is the size of those commands, and ReadBytes is the size of the responses to those queries.
	WrittenBytes, ReadBytes float64
	// Applying is the fraction of time that a replica spends applying commands.
	Applying float64
	// Bytes is the size of one replica on disk.
	Bytes uint64
	// Busiest are the namespaces that cause the most load, in any order.
	Busiest []NamespaceLoad
	// Origin is the ID of the node at which most of the shard's calls have been arriving for some time, or "" if there is no such
	// node.
	Origin string
}

const (
	// A node whose disk or memory utilization reaches these fractions is short of that resource, and its replicas are moved to
	// other nodes. A node stops accepting new replicas earlier, once it is within shortMargin of a threshold. Without this
	// margin, a replica that has just left the node could be moved straight back.
	diskShort, memoryShort = 0.85, 0.90
	shortMargin            = 0.10
	// processorBusy is the CPU utilization at which a node is avoided when leaders are assigned.
	processorBusy = 0.85
)

// The planner measures load in cost units. One unit is the cost of leading an idle shard, which is about 0.25% of a CPU.
const (
	writesForOne = 50  // the number of writes per second that costs one unit
	readsForOne  = 100 // the number of reads per second that costs one unit
	applyingOne  = 0.0025
	// A leader change must improve the balance by a margin, so that fluctuating load does not move leaders back and forth. The
	// margin includes the fraction leadingMargin of the node's load from leading shards, and the fraction applyingMargin of its
	// load from applying commands. applyingMargin is smaller because most nodes apply similar amounts.
	leadingMargin, applyingMargin = 0.08, 0.04
	// A shard's leader may move only if the shard costs at least minRelativeWeight times as much as the average shard that its
	// node leads. Moving nearly idle shards would hardly help a node that also leads a very busy shard.
	minRelativeWeight = 0.1
	// leastGain is the smallest improvement in balance, in cost units, that justifies a leader change. If all shards are idle,
	// the improvement is 1 when two nodes differ by two leaders, and 0 when they differ by one leader. So only the first case
	// causes a change.
	leastGain = 0.5
)

// weight returns the cost of leading a shard.
func (b *board) weight(g *group) float64 {
	if !b.measured {
		return 1
	}
	return 1 + g.load.Writes/writesForOne + g.load.Reads/readsForOne
}

// share computes each node's load from the shards that it leads and, if the load is known, from the commands that its replicas
// apply. The leader of the shard with the given ID is left out. Pass 0 to count all leaders.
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

// totalLoad returns the load that a node's leaders and replicas cause. One unit is the cost of leading an idle shard.
func (n *node) totalLoad() float64 { return n.leading + n.applies/applyingOne }

// gains reports whether moving the leader of shard g to another node would clearly improve the balance. from is the node that
// leads the shard now, and to is the total load of the other node.
//
// Two conditions must hold. First, the difference between the two nodes' loads must exceed the cost of leading the shard by a
// margin. If no load was measured, this means that from must lead at least two more shards than the other node. Second, the shard
// must cost at least minRelativeWeight times as much as the average shard that from leads, because moving a much cheaper shard
// would hardly relieve that node.
func (b *board) gains(g *group, from *node, to float64) bool {
	weight := b.weight(g)
	margin := leastGain + leadingMargin*(from.leading-float64(from.leads)) + applyingMargin*from.applies/applyingOne
	return from.totalLoad()-to-weight >= margin &&
		weight*float64(from.leads) >= minRelativeWeight*from.leading
}

// duty describes a node's load for the explanation that a step shows to operators. leads is the number of shards that the node
// leads, already formatted as text.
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

// busy reports whether a node's CPUs are saturated. If most nodes report their load, a node without a report is also treated as
// busy. The reads that such a node serves are missing from the load of its shards, so it would otherwise look less loaded than it
// is, and would keep being given more shards to lead.
func (b *board) busy(n *node) bool {
	return b.measured && (n.Load == nil || n.Load.Processor >= processorBusy)
}

// disk returns what a node's disk utilization will be once the replicas that are being copied to it have arrived, and the given
// number of bytes has been added.
func (n *node) disk(more uint64) float64 {
	if n.Load.DiskBytes == 0 {
		return n.Load.Disk
	}
	return n.Load.Disk + float64(n.arriving+more)/float64(n.Load.DiskBytes)
}

// hasCapacity reports whether a node has the disk and memory for one more replica.
func (n *node) hasCapacity(bytes uint64) bool {
	return n.Load == nil || n.disk(bytes) < diskShort-shortMargin && n.fitsCopy(bytes) && n.Load.Memory < memoryShort-shortMargin
}

// fitsCopy reports whether a node has the space to receive a replica, which is on its disk twice until the copy is complete.
func (n *node) fitsCopy(bytes uint64) bool {
	return !n.Load.CopyRefused && (bytes == 0 || n.disk(n.arriving+2*bytes) <= 1)
}

// lacks describes the node's shortage of disk or memory, or returns "" if it has none.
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

// Lacks describes the shortage of disk or memory that makes replicas leave a node, or returns "" if there is none.
func Lacks(n Node) string { return (&node{Node: n}).lacks() }

func percent(part float64) string { return fmt.Sprintf("%.0f %%", math.Floor(100*part)) }

// reliefSteps moves the largest replica off each node that is low on disk or memory, up to the limit on concurrent moves. A
// replica is not moved if that would concentrate its shard in fewer zones or regions, because surviving the loss of
// either is more important.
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
	zones := b.targetsByZone()
	var steps []Step
	for _, g := range list {
		system := g == &b.groups[0]
		if len(steps) == b.movesMax() || !b.mayAdd(system) {
			break
		}
		from, to := b.relief(g, zones, system)
		if to == nil {
			continue
		}
		from.replicas--
		from.gives = false // move only one replica until the node's load is measured again
		changed[g.shard] = true
		steps = append(steps, b.addOn(g, to, from.lacks()))
	}
	return steps
}

// findGivers marks the nodes that should give up replicas, and reports whether there are any.
func (b *board) findGivers() bool {
	replicas, able, any := 0, 0, false
	for _, n := range b.sorted {
		replicas, able = replicas+n.replicas, able+one(n.sound)
	}
	for _, n := range b.sorted {
		n.gives = n.sound && n.lacks() != ""
		if n.gives && n.Load.Disk < diskShort {
			// The node is short of memory but not of disk space. Something other than replicas may be using the memory, in which
			// case moving them does not help. The node therefore keeps at least half of the average number of replicas per node.
			n.gives = 2*(n.replicas-1)*able >= replicas
		}
		any = any || n.gives
	}
	return any
}

// relief chooses the source and target nodes for moving one of a shard's replicas off a node that is short of disk or memory. The
// target must be in the same zone as the source, or in a zone with fewer of the shard's replicas, and the move must not give
// its region a quorum. Among such nodes, it chooses the node with the fewest replicas.
func (b *board) relief(g *group, zones map[zoneID][]*node, system bool) (from, to *node) {
	for _, m := range g.members {
		if !m.node.gives {
			continue
		}
		for _, n := range b.movesTo(nil, g, zones, system) {
			keepsZones := sameZone(n, m.node) || sharing(g.members, n) < sharing(g.members, m.node)
			// If only some nodes have a region, board.shrink may disagree about which replica is placed worst.
			effective := !b.partlyLabeled || g.displacedBy(n).gives
			if keepsZones && g.gainOf(m.node, n).safety >= 0 && effective && (to == nil || n.replicas < to.replicas) {
				from, to = m.node, n
			}
		}
	}
	return from, to
}
