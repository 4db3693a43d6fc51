package plan

import (
	"fmt"
	"slices"
	"strings"
)

// HotShards returns a sentence for each shard that is hot at the moment, hottest first. It says what placement will do about the
// shard, or what an operator can do, such as adding shards or nodes.
func HotShards(v View, p Policy, t Tenancy) []string {
	s := newSurvey(v, p, t)
	hot, others := s.split()
	var list []string
	for _, h := range hot {
		list = append(list, fmt.Sprintf("shard %d is hot at %s load: %s", h.id, percent(h.group.load.Utilization()), s.advise(h, others)))
	}
	return list
}

// advise finds out what would relieve a shard. It asks the planner's own rules, first for the cluster as it is, then as if all
// targets were healthy, and then as if there were an empty shard.
func (s *survey) advise(from *heat, targets []*heat) string {
	var busiest *NamespaceInfo
	if len(from.shares) > 0 {
		busiest = s.lookUp(from.shares[0].namespace)
	}
	switch {
	case from.Moving:
		return "a namespace move is in progress"
	case busiest != nil && busiest.Shard != from.id:
		return s.pinned(from.shares[0], from)
	case busiest != nil && from.Namespaces == 1:
		return busiest.Name + " has the shard to itself, so more shards do not help: divide it into several namespaces, or limit its tenant"
	case s.tenancy.Blocked != "":
		return s.tenancy.Blocked
	}

	s.obstacle = s.unfit
	if ns, to := s.findAny(from, targets); to != nil {
		advice := s.lookUp(ns.namespace).Name + " will move to another shard if the load lasts"
		if !s.isolates(ns, from, to) && !s.spreads(ns, from, to) {
			advice = tooLarge(busiest.Name) + ", so its neighbors will move to other shards if the load lasts"
		}
		s.shift(ns, from, to) // the next hot shard must not count on the same capacity
		return advice
	}
	s.obstacle = noObstacle
	if ns, to := s.findAny(from, targets); to != nil {
		return fmt.Sprintf("%s could move to shard %d, but %s", s.lookUp(ns.namespace).Name, to.id, s.unfit(from, to, s.sizeOf(ns)))
	}
	if ns, to := s.findAny(from, []*heat{{}}); to != nil {
		what := "add a shard (`flotilla shard add`)"
		if !slices.ContainsFunc(s.sorted, func(n *node) bool { return n.unhealthy() == "" && !s.busy(n) && n.hasCapacity(0) }) {
			what = "add nodes, and then " + what
		}
		if from.isDominatedBy(ns) {
			return fmt.Sprintf("%s causes most of it, and needs a shard with fewer neighbors: %s", s.lookUp(ns.namespace).Name, what)
		}
		return "the other shards have no capacity to spare: " + what
	}
	return s.adviseWithoutMoves(from)
}

// adviseWithoutMoves explains why no namespace would leave a shard, even if there were an empty shard.
func (s *survey) adviseWithoutMoves(from *heat) string {
	const byHand = "to a new shard (`flotilla shard add`, then `flotilla placement move-namespace`)"
	var large []string
	for _, ns := range from.shares {
		if s.isBusy(ns) && s.isTooLarge(ns, from) {
			large = append(large, s.lookUp(ns.namespace).Name)
		}
	}
	switch {
	case len(large) > 1:
		return fmt.Sprintf("%s each have more than %d GiB with their history: move one of them %s",
			strings.Join(large, ", "), movedBytesMax>>30, byHand)
	case len(large) == 1 && s.hasLargeDominant(from):
		if from.Namespaces > neighborsMax+1 {
			return fmt.Sprintf("%s, and more than %d neighbors: move it %s", tooLarge(large[0]), neighborsMax, byHand)
		}
		for _, ns := range from.shares[1:] {
			if info := s.lookUp(ns.namespace); info != nil && info.Shard != from.id {
				continue // no longer a neighbor
			}
			if reason := s.pinned(ns, from); reason != "" {
				return tooLarge(large[0]) + ", and a neighbor cannot move either: " + reason
			}
		}
		return tooLarge(large[0]) + ", and the search for neighbors that can move continues"
	case len(from.shares) > 0 && s.isBusy(from.shares[0]):
		if reason := s.pinned(from.shares[0], from); reason != "" {
			return reason
		}
	}
	return "no single namespace causes much of it: if it lasts, add shards and move namespaces to them (`flotilla placement move-namespace`)"
}

func (s *survey) findAny(from *heat, targets []*heat) (share, *heat) {
	if ns, to := s.find(from, targets, s.isolates); to != nil {
		return ns, to
	}
	if ns, to := s.find(from, targets, s.spreads); to != nil {
		return ns, to
	}
	return s.findNeighbor(from, targets)
}
