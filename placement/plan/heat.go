package plan

import (
	"cmp"
	"slices"

	"github.com/flotillakv/flotilla/shards/shardload"
)

// NamespaceLoad is the load on a namespace, in rates per second.
type NamespaceLoad struct {
	// ID is the namespace's number.
	ID uint64
	// Writes is the number of commands, and WrittenBytes is their size.
	Writes, WrittenBytes float64
	// Reads is the number of queries on all replicas, and ReadBytes is the size of their responses.
	Reads, ReadBytes float64
}

// writeCostErrorMax is how many times more expensive than estimated a namespace's writes are believed to be. Any further time that
// its shard spends applying commands has another cause, such as compaction, and would not move with the namespace.
const writeCostErrorMax = 20

// Utilization returns the fraction of a shard's capacity that is in use, which can exceed 1. The cost of reads is estimated from
// their number and size. The same goes for writes, unless the measured time that applying them takes is higher.
func (l ShardLoad) Utilization() float64 {
	return max(l.Applying, l.traffic().WriteCost()) + l.traffic().ReadCost()
}

func (l ShardLoad) traffic() shardload.Traffic {
	return shardload.Traffic{Writes: l.Writes, WrittenBytes: l.WrittenBytes, Reads: l.Reads, ReadBytes: l.ReadBytes}
}

// share is the part of a shard's utilization that one namespace causes.
type share struct {
	namespace uint64
	load      float64
	// writeBytes is the average size of the namespace's recent writes.
	writeBytes float64
}

// shares returns the shares of the busiest namespaces, largest first.
func (l ShardLoad) shares() []share {
	factor := 1.0
	if estimated := l.traffic().WriteCost(); estimated > 0 {
		factor = min(max(l.Applying/estimated, 1), writeCostErrorMax)
	}
	list := make([]share, len(l.Busiest))
	for i, ns := range l.Busiest {
		t := shardload.Traffic{Writes: ns.Writes, WrittenBytes: ns.WrittenBytes, Reads: ns.Reads, ReadBytes: ns.ReadBytes}
		list[i] = share{namespace: ns.ID, load: min(factor*t.WriteCost()+t.ReadCost(), l.Utilization())}
		if ns.Writes > 0 {
			list[i].writeBytes = ns.WrittenBytes / ns.Writes
		}
	}
	slices.SortFunc(list, func(a, b share) int {
		return cmp.Or(cmp.Compare(b.load, a.load), cmp.Compare(a.namespace, b.namespace))
	})
	return list
}

// unreportedMax returns an upper bound for the load of a namespace that is not among the busiest.
func (l ShardLoad) unreportedMax() float64 {
	rest, least := l.Utilization(), l.Utilization()
	for _, ns := range l.shares() {
		rest, least = rest-ns.load, ns.load
	}
	return max(min(rest, least), 0)
}
