package recovery

import (
	"fmt"
	"slices"
	"strings"

	"github.com/flotillakv/flotilla/internal/quorum"
	"github.com/flotillakv/flotilla/shards"
)

// choose selects each shard's most complete replica among the surviving nodes, and returns the reasons, if any, why the recovery
// cannot proceed. left holds the reports of the other surviving nodes. lost reports whether the user has declared a node lost,
// even though its address responds. empty lists the shards that may restart without data if no replica remains.
func (r *Report) choose(left []*Report, lost func(Other) bool, empty []uint) (obstacles []string) {
	for _, other := range left {
		switch {
		case other.ClusterID != r.ClusterID:
			return []string{fmt.Sprintf("the report of node %s is from another cluster, %s", other.Node, other.ClusterID)}
		case !slices.ContainsFunc(r.Others, func(o Other) bool { return o.NodeID == other.NodeID }):
			return []string{fmt.Sprintf("node %s is not one of this node's peers: omit its report", other.Node)}
		}
	}

	for i := range r.Others {
		other := &r.Others[i]
		other.Left = slices.ContainsFunc(left, func(l *Report) bool { return l.NodeID == other.NodeID })
	}

	for i := range r.Shards {
		s := &r.Shards[i]
		best, from := s.Copy, r
		for _, other := range left {
			if there := other.shard(s.Shard); there != nil && there.hasMore(&best) {
				best, from = there.Copy, other
			}
		}
		isSystem := s.Shard == uint64(shards.SystemShard)
		switch {
		case best.Replica == 0 && !isSystem && slices.Contains(empty, uint(s.Shard)):
			s.Empty, best.Replica = true, shards.FirstReplica
		case best.Replica == 0:
			obstacles = append(obstacles, fmt.Sprintf("node %s has no usable replica of shard %d, which was on %s: pass the report of such a node with --with; if there is no such node and no backup, --empty %d discards the shard's data",
				r.Node, s.Shard, anyOf(s.OtherVoters), s.Shard))
			continue
		case isSystem && from != r:
			obstacles = append(obstacles, fmt.Sprintf("node %s has more of the system shard than node %s: recover it first", from.Node, r.Node))
		}
		s.Kept, s.KeptReplica = from.NodeID, best.Replica
	}

	if r.Begun {
		return obstacles
	}
	if objections := r.objections(left, lost); len(objections) > 0 {
		return objections // omit the other obstacles, which may disappear once the objections are resolved
	}
	return obstacles
}

// resume continues a recovery whose choices are in the catalog, where only the surviving nodes are left. It requires the report of
// each node from which a shard continues, because the moves cannot be checked without it.
func (r *Report) resume(left []*Report, lost func(Other) bool) (obstacles []string) {
	for i := range r.Others {
		other := &r.Others[i]
		other.Left = true
		needed := slices.ContainsFunc(r.Shards, func(s Shard) bool { return s.Kept == other.NodeID })
		if needed && !lost(*other) && !slices.ContainsFunc(left, func(l *Report) bool { return l.NodeID == other.NodeID }) {
			obstacles = append(obstacles, fmt.Sprintf("the interrupted recovery depends on node %s: pass its report with --with again, or name it with --lost if both are gone", other.Name))
		}
	}
	return obstacles
}

// objections returns the reasons not to recover: either the surviving nodes still have a quorum of every shard,
// or some of them are still running.
func (r *Report) objections(left []*Report, lost func(Other) bool) []string {
	var living, names []string // descriptions of the responding nodes, and the names of all surviving nodes
	for _, other := range r.Others {
		if other.Answers && !lost(other) {
			living = append(living, fmt.Sprintf("%s responds at %s", other.Name, other.Address))
		}
		if other.Left || other.Answers && !lost(other) {
			names = append(names, other.Name)
		}
	}
	needed := slices.ContainsFunc(r.Shards, func(s Shard) bool { return s.lacksQuorum(withoutDamaged(names, left, s.Shard)) })
	switch {
	case !needed && len(names) == 0:
		return []string{fmt.Sprintf("node %s has a quorum on its own: start it normally", r.Node)}
	case !needed && len(living) == 0:
		return []string{fmt.Sprintf("node %s and %s together have a quorum of every shard: start them normally, and nothing is lost", r.Node, strings.Join(names, " and "))}
	case !needed:
		return []string{strings.Join(living, ", ") + ", and with this node every shard has a quorum: start it normally, and nothing is lost. If a different process is responding, name the node with --lost"}
	case len(living) > 0:
		return []string{strings.Join(living, ", ") + ", but no node may run during a recovery: stop it. If a different process is responding, name the node with --lost"}
	default:
		return nil
	}
}

// withoutDamaged returns the nodes that have not reported their replica of a shard as damaged.
func withoutDamaged(names []string, reports []*Report, shard uint64) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return slices.ContainsFunc(reports, func(r *Report) bool { return r.Node == name && r.shard(shard) != nil && r.shard(shard).Damaged })
	})
}

// lacksQuorum reports whether this node and the named other nodes together fall short of a quorum of the shard.
func (s *Shard) lacksQuorum(others []string) bool {
	voters, there := len(s.OtherVoters), 0
	switch {
	case s.Damaged:
		voters++
	case s.Replica != 0 && !s.NonVoting:
		voters, there = voters+1, 1
	}
	for _, node := range s.OtherVoters {
		if slices.Contains(others, node) {
			there++
		}
	}
	return !quorum.Reached(there, voters)
}

// follow adopts the choices that an earlier recovery made on another node. This node then keeps those of its replicas that the
// earlier recovery selected. It returns the reasons, if any, why the recovery cannot proceed.
func (r *Report) follow(before *Report) (obstacles []string) {
	switch {
	case before.Recovered == "":
		return []string{"the --after report is not from a completed recovery: use the output from recovering the first node"}
	case r.ClusterID == before.Recovered && !r.Begun:
		return []string{fmt.Sprintf("node %s already belongs to the recovered cluster: start it normally", r.Node)}
	case r.ClusterID != before.ClusterID && r.ClusterID != before.Recovered:
		return []string{fmt.Sprintf("node %s belongs to cluster %s, but the --after report is from %s", r.Node, r.ClusterID, before.ClusterID)}
	}

	for i := range r.Others {
		other := &r.Others[i]
		other.Left = other.NodeID == before.NodeID || slices.ContainsFunc(before.Others, func(o Other) bool { return o.Left && o.NodeID == other.NodeID })
	}

	kept := 0
	for i := range r.Shards {
		s := &r.Shards[i]
		chosen := before.shard(s.Shard)
		if chosen == nil {
			continue // the shard no longer exists
		}
		s.Kept, s.KeptReplica = chosen.Kept, chosen.KeptReplica
		switch {
		case s.Kept != r.NodeID:
		case s.Replica != s.KeptReplica:
			obstacles = append(obstacles, fmt.Sprintf("shard %d was to be recovered from replica %d on this node, but that replica is gone", s.Shard, s.KeptReplica))
		default:
			kept++
		}
	}

	if kept == 0 && len(obstacles) == 0 {
		return []string{fmt.Sprintf("the recovered cluster needs nothing from node %s: start it with an empty data directory to join as a new node", r.Node)}
	}
	return obstacles
}

func anyOf(nodes []string) string {
	if len(nodes) == 0 {
		return "no known node"
	}
	return strings.Join(nodes, " or ")
}
