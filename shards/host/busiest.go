package host

import (
	"cmp"
	"maps"
	"slices"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/shardload"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// busiestCounted is the number of namespaces whose traffic is counted per shard, and busiestReported is how many of them are
	// reported. A namespace that causes more than 2% of a replica's load is always among those counted.
	busiestCounted  = 64
	busiestReported = 8
)

// busiest finds the namespaces that cause the most load on a replica, using a constant amount of memory. When the table is full, a
// new namespace replaces the namespace with the lowest rank, and starts from that rank, so a busy namespace is never missed. It
// does not inherit the traffic, so a quiet namespace never looks busy.
type busiest struct {
	counts []namespaceCount
	rates  map[tenancy.NamespaceID]shardload.Traffic
}

// namespaceCount is a namespace's traffic since it entered the table.
type namespaceCount struct {
	id      tenancy.NamespaceID
	rank    float64
	traffic shardload.Traffic
}

func (b *busiest) add(id tenancy.NamespaceID, traffic shardload.Traffic) {
	count := b.countOf(id)
	count.rank += traffic.Cost()
	count.traffic = count.traffic.Plus(1, traffic)
}

// countOf returns a namespace's row in the table, and adds one if necessary.
func (b *busiest) countOf(id tenancy.NamespaceID) *namespaceCount {
	lowest := 0
	for i := range b.counts {
		if b.counts[i].id == id {
			return &b.counts[i]
		}
		if b.counts[i].rank < b.counts[lowest].rank {
			lowest = i
		}
	}
	if len(b.counts) < busiestCounted {
		b.counts = append(b.counts, namespaceCount{id: id})
		return &b.counts[len(b.counts)-1]
	}
	b.counts[lowest] = namespaceCount{id: id, rank: b.counts[lowest].rank}
	return &b.counts[lowest]
}

// measure adds the traffic that was counted in the given number of seconds to the moving averages, in which it has the weight part.
func (b *busiest) measure(seconds, part float64) {
	rates := make(map[tenancy.NamespaceID]shardload.Traffic, len(b.counts))
	for id, rate := range b.rates {
		if rate = rate.Plus(-part, rate); rate.Writes+rate.Reads > 0.01 {
			rates[id] = rate
		}
	}
	for _, count := range b.counts {
		rates[count.id] = rates[count.id].Plus(part/seconds, count.traffic)
	}
	b.rates = rates
	for _, id := range b.sorted()[min(len(rates), busiestCounted):] {
		delete(rates, id)
	}
}

// restart discards the traffic that has been counted.
func (b *busiest) restart() { b.counts = b.counts[:0] }

// report lists the namespaces with the highest load. It divides the rates by the given weight, to correct the bias of the moving
// average shortly after a start (see load.report).
func (b *busiest) report(weight float64) []shards.NamespaceLoad {
	var list []shards.NamespaceLoad
	for _, id := range b.sorted()[:min(len(b.rates), busiestReported)] {
		rate := b.rates[id]
		list = append(list, shards.NamespaceLoad{
			Namespace: id, Writes: rate.Writes / weight, WrittenBytes: rate.WrittenBytes / weight,
			Reads: rate.Reads / weight, ReadBytes: rate.ReadBytes / weight,
		})
	}
	return list
}

// sorted returns the namespaces in descending order of their load.
func (b *busiest) sorted() []tenancy.NamespaceID {
	return slices.SortedFunc(maps.Keys(b.rates), func(x, y tenancy.NamespaceID) int {
		return cmp.Or(cmp.Compare(b.rates[y].Cost(), b.rates[x].Cost()), cmp.Compare(x, y))
	})
}
