package plan

import (
	"fmt"
	"math"
)

// A shard applies its commands one after the other, so what one namespace asks for, the others on its shard wait
// for. No other node helps it, but another shard does.

const (
	// busyShard is from which part of the time on that a shard applies that it is worth to relieve it.
	busyShard = 0.4
	// reliefGain is by how much the busier one of the two shards must have less to do with a move.
	reliefGain = 0.1
)

// NamespaceLoad is what a namespace has to do.
type NamespaceLoad struct {
	// ID is its number.
	ID uint64
	// Writes are commands a second.
	Writes float64
}

// Relief is a namespace that is better off on another shard.
type Relief struct {
	Namespace, From, To uint64
	Reason              string
}

// Relieve finds the namespace whose move relieves the busiest shard most, if there is one: not one that would only
// bring its load along.
func Relieve(list []Shard) (Relief, bool) {
	var from, to *Shard
	for i := range list {
		s := &list[i]
		if s.Load.Applying == 0 { // it is not known
			continue
		}
		if from == nil || s.Load.Applying > from.Load.Applying {
			from = s
		}
		if to == nil || s.Load.Applying < to.Load.Applying {
			to = s
		}
	}
	if from == nil || from == to || from.Load.Applying < busyShard || from.Load.Writes == 0 {
		return Relief{}, false
	}
	best, least := Relief{}, from.Load.Applying-reliefGain
	for _, ns := range from.Load.Busiest {
		goes := from.Load.Applying * math.Min(ns.Writes/from.Load.Writes, 1)
		if busier := math.Max(from.Load.Applying-goes, to.Load.Applying+goes); busier <= least {
			least = busier
			best = Relief{ns.ID, from.ID, to.ID, fmt.Sprintf("shard %d is applying writes for %s of the time, and shard %d for %s",
				from.ID, percent(from.Load.Applying), to.ID, percent(to.Load.Applying))}
		}
	}
	return best, best.Namespace != 0
}
