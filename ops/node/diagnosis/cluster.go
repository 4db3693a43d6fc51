package diagnosis

import (
	"cmp"
	"maps"
	"slices"

	"github.com/flotillakv/flotilla/internal/quorum"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// cluster joins the directory with the reports, and collects the problems.
type cluster struct {
	Survey
	nodes    []*node // sorted by name, without removed nodes
	byID     map[string]*node
	shards   []*shard
	hosts    int // the number of nodes that accept replicas
	problems []*problem
}

type node struct {
	Report
	id, name string
	record   *internalv1.NodeRecord
}

type shard struct {
	id       uint64
	record   *internalv1.PlacementRecord
	replicas []replica
}

type replica struct {
	node   *node
	state  internalv1.ReplicaState
	health *internalv1.ReplicaHealth // nil unless it is known to run
}

func newCluster(survey Survey) *cluster {
	c := &cluster{Survey: survey, byID: make(map[string]*node)}
	type key struct {
		node           string
		shard, replica uint64
	}
	running := make(map[key]*internalv1.ReplicaHealth)
	for id, record := range c.Directory.GetNodes() {
		n := c.node(id)
		if n.name, n.record = cmp.Or(record.GetName(), id), record; record.GetState() == internalv1.NodeState_NODE_STATE_REMOVED {
			continue
		}
		n.Report, c.nodes = c.Reports[id], append(c.nodes, n)
		if record.GetHosts() && record.GetDrain() == nil {
			c.hosts++
		}
		for _, r := range n.Health.GetReplicas() {
			running[key{id, r.GetShard(), r.GetReplica()}] = r
		}
	}
	slices.SortFunc(c.nodes, func(a, b *node) int { return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(a.id, b.id)) })
	for _, id := range slices.Sorted(maps.Keys(c.Directory.GetPlacements())) {
		s := &shard{id: id, record: c.Directory.GetPlacements()[id]}
		for _, r := range s.record.GetReplicas() {
			s.replicas = append(s.replicas, replica{c.node(r.GetNodeId()), r.GetState(), running[key{r.GetNodeId(), id, r.GetReplicaId()}]})
		}
		if !s.record.GetRemoved() && s.has(replica.votes) { // otherwise it is still being created
			c.shards = append(c.shards, s)
		}
	}
	return c
}

// node never returns nil. An unknown node counts as not responding.
func (c *cluster) node(id string) *node {
	if c.byID[id] == nil {
		c.byID[id] = &node{id: id, name: id}
	}
	return c.byID[id]
}

func (c *cluster) names(match func(*node) bool) (names []string) {
	for _, n := range where(c.nodes, match) {
		names = append(names, n.name)
	}
	return names
}

func (c *cluster) shardIDs(match func(*shard) bool) (ids []uint64) {
	for _, s := range where(c.shards, match) {
		ids = append(ids, s.id)
	}
	return ids
}

// locate returns the nodes and shards of the matching replicas.
func (c *cluster) locate(match func(*shard, replica) bool) (names []string, ids []uint64) {
	for _, s := range c.shards {
		for _, r := range s.replicas {
			if match(s, r) {
				names, ids = append(names, r.node.name), append(ids, s.id)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names), slices.Compact(ids)
}

func (c *cluster) add(p *problem) { c.problems = append(c.problems, p) }

func (n *node) responds() bool { return n.Health != nil }

// isSound reports whether nothing is known that is about to take the node's replicas out of service.
func (n *node) isSound() bool {
	h := n.Health
	return h != nil && h.GetActivity() == "" && h.GetDamage() == "" && !h.GetWaiting() && !h.GetHungDisk()
}

func (s *shard) has(match func(replica) bool) bool { return slices.ContainsFunc(s.replicas, match) }

func (s *shard) isOn(n *node) bool { return s.has(func(r replica) bool { return r.node == n }) }

// isAvailable reports whether a quorum has just confirmed a read.
func (s *shard) isAvailable() bool {
	return s.has(func(r replica) bool { return r.health.GetCurrent() })
}

// spare returns by how many the working voters exceed a quorum. It is negative if they are too few.
func (s *shard) spare(works func(replica) bool) int { return s.voters(works).Spare() }

func (s *shard) voters(works func(replica) bool) (voters quorum.Group) {
	for _, r := range s.replicas {
		changing := r.state == internalv1.ReplicaState_REPLICA_STATE_PROMOTING || r.state == internalv1.ReplicaState_REPLICA_STATE_REMOVING
		if r.votes() || changing {
			voters = append(voters, quorum.Voter{Works: works(r), ReadOnly: r.node.Health.GetReadOnly(), Changing: changing})
		}
	}
	return voters
}

func (r replica) votes() bool { return r.state == internalv1.ReplicaState_REPLICA_STATE_VOTER }

func (r replica) isHalted() bool { return r.health.GetHalted() }

func (r replica) isUpToDate() bool {
	return r.node.isSound() && r.health.GetCurrent() && !r.isHalted() && !r.health.GetDiffers()
}

func where[T any](list []T, match func(T) bool) []T {
	return slices.DeleteFunc(slices.Clone(list), func(item T) bool { return !match(item) })
}
