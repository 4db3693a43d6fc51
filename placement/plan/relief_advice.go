package plan

import (
	"fmt"
	"slices"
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
		s.shift(ns, from, to) // the next hot shard must not count on the same capacity
		return fmt.Sprintf("%s will move to another shard if the load lasts", s.lookUp(ns.namespace).Name)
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
	if len(from.shares) > 0 && from.shares[0].load >= leastShare*s.hot {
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
	return s.find(from, targets, s.spreads)
}
