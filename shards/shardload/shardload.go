// Package shardload weighs the different kinds of traffic on a shard against each other. Nodes use it to find a shard's busiest
// namespaces, and placement uses it to find hot shards, so both rank namespaces in the same way.
package shardload

// A shard can serve about this much per second of one kind of traffic. The figures are fitted to the benchmarks by value size of
// `make bench-plots`, on two fast cores.
const (
	writesMax       = 70_000
	writtenBytesMax = 150e6
	readsMax        = 140_000
	readBytesMax    = 400e6
)

// Traffic is an amount of traffic, or a rate per second.
type Traffic struct {
	Writes, WrittenBytes float64
	Reads, ReadBytes     float64
}

// Plus returns the sum of t and factor times other.
func (t Traffic) Plus(factor float64, other Traffic) Traffic {
	return Traffic{
		Writes: t.Writes + factor*other.Writes, WrittenBytes: t.WrittenBytes + factor*other.WrittenBytes,
		Reads: t.Reads + factor*other.Reads, ReadBytes: t.ReadBytes + factor*other.ReadBytes,
	}
}

// Cost estimates the seconds that a shard needs to serve the traffic. For a rate, that is a fraction of the shard's capacity.
func (t Traffic) Cost() float64 { return t.WriteCost() + t.ReadCost() }

// WriteCost is the part of Cost that writes cause.
func (t Traffic) WriteCost() float64 { return t.Writes/writesMax + t.WrittenBytes/writtenBytesMax }

// ReadCost is the part of Cost that reads cause.
func (t Traffic) ReadCost() float64 { return t.Reads/readsMax + t.ReadBytes/readBytesMax }
