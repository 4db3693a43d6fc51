package plan

import (
	"cmp"
	"slices"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// A View is a snapshot of the cluster.
type View struct {
	// Now is the time of the snapshot.
	Now time.Time
	// Nodes are all nodes that have a record, in any order.
	Nodes []Node
	// Shards are all shards that have a placement, in order of priority. The system shard comes first.
	Shards []Shard
	// Replication is how many voters a shard should have. An even number is rounded down to the next odd number.
	Replication int
	// Level is the cluster's feature level.
	Level uint32
	// LevelHeld is true while an operator has asked that the feature level not be raised automatically.
	LevelHeld bool
	// Paused disables all replica changes and balancing. Node states and the feature level are still updated, and leaders that
	// cannot lead are still replaced.
	Paused bool
	// Lifted means that a pause is temporarily lifted. Placement pauses again once it has nothing left to do.
	Lifted bool
	// PreferredRegions are the regions that should lead the shards, best first.
	PreferredRegions []string
}

// Node is one node of a view.
type Node struct {
	ID string
	// Record is the node's catalog record.
	Record *internalv1.NodeRecord
	// Alive is true if the node currently holds its liveness lease.
	Alive bool
	// Since is when Alive last changed, as far as is known.
	Since time.Time
	// Load is the node's utilization, or nil if it has not reported any.
	Load *NodeLoad
}

// Shard is one shard of a view.
type Shard struct {
	ID uint64
	// Record is the shard's placement record.
	Record *internalv1.PlacementRecord
	// Load is the shard's measured load.
	Load ShardLoad
}

// Policy holds placement's delays, thresholds and concurrency limits.
type Policy struct {
	// DeadAfter is how long a node's liveness lease must be missing before the node is marked as dead. The delay protects nodes
	// that have just joined, or that could not renew their leases while the system shard was unavailable. Default 5 s.
	DeadAfter time.Duration
	// ReplaceAfter is how long a node must be dead before its replicas are replaced. Default 5 min.
	ReplaceAfter time.Duration
	// LeadAfter is how long a node must be alive before it is assigned shards to lead. Default 10 s.
	LeadAfter time.Duration
	// ComingMax limits how many replicas in the whole cluster are being added or catching up at the same time. ComingPerNodeMax
	// is the same limit for one node. The limits are needed because each new replica receives its shard's whole state. The system
	// shard is exempt. The defaults are 4 and 2. In a large cluster, ComingMax is raised to a quarter of the node count.
	ComingMax, ComingPerNodeMax int
	// HotShard is the utilization at which a shard is hot, so that namespaces move off it (see ShardLoad.Utilization). Default 0.4.
	HotShard float64
}

// WithDefaults returns the policy with defaults in place of zeros.
func (p Policy) WithDefaults() Policy {
	p.DeadAfter = cmp.Or(p.DeadAfter, 5*time.Second)
	p.ReplaceAfter = cmp.Or(p.ReplaceAfter, 5*time.Minute)
	p.LeadAfter = cmp.Or(p.LeadAfter, 10*time.Second)
	p.ComingMax = cmp.Or(p.ComingMax, 4)
	p.ComingPerNodeMax = cmp.Or(p.ComingPerNodeMax, 2)
	p.HotShard = cmp.Or(p.HotShard, 0.4)
	return p
}

// These are short names for the replica and node states.
const (
	first      = internalv1.ReplicaState_REPLICA_STATE_FIRST
	adding     = internalv1.ReplicaState_REPLICA_STATE_ADDING
	catchingUp = internalv1.ReplicaState_REPLICA_STATE_CATCHING_UP
	caughtUp   = internalv1.ReplicaState_REPLICA_STATE_CAUGHT_UP
	promoting  = internalv1.ReplicaState_REPLICA_STATE_PROMOTING
	voter      = internalv1.ReplicaState_REPLICA_STATE_VOTER
	removing   = internalv1.ReplicaState_REPLICA_STATE_REMOVING

	active  = internalv1.NodeState_NODE_STATE_ACTIVE
	full    = internalv1.NodeState_NODE_STATE_FULL
	removed = internalv1.NodeState_NODE_STATE_REMOVED
)

// board is the planner's working state: a view, the figures derived from it, and the effects of the steps planned so far.
type board struct {
	view   View
	policy Policy
	nodes  map[string]*node
	sorted []*node // sorted by ID
	groups []group // one for each shard, in the order of the view
	// coming counts the replicas that are being added or catching up.
	coming int
	// growing is set if the system shard is getting a new replica, or is about to.
	growing bool
	// anyChanging is set if any shard has a replica change planned or in progress.
	anyChanging bool
	// measured is set if most of the nodes that can lead have reported their load. The load of nearly all shards is then known. A
	// majority is enough, so that a single new or unresponsive node does not make the whole cluster fall back to balancing by the
	// number of leaders.
	measured bool
	// regions has the number of permanent nodes in each region (see node.permanent).
	regions map[string]int
	// partlyLabeled is set if only some of the nodes have a region, as during the rolling restart that introduces regions.
	partlyLabeled bool
}

// node holds the planner's working state for one node.
type node struct {
	Node
	region, zone string
	// rank is the node's LeaderRank. preferred is set if its region is one of the preferred regions.
	rank      int
	preferred bool
	// lost is set if the node's replicas must be replaced.
	lost bool
	// sound is set if the node is alive and its replicas do not have to be replaced. fit is set if the node can be assigned
	// shards to lead.
	sound, fit bool
	replicas   int // the number of replicas, excluding those that are being removed
	coming     int
	arriving   uint64 // the total size of the replicas that are being copied to the node
	leads      int
	// leading is the total cost of leading the node's shards (see board.weight). asked is the total operations per second of
	// those shards. applies is the fraction of a CPU that the node's replicas spend applying commands.
	leading, asked, applies float64
	// gives is set if replicas should leave the node, because it is short of disk or memory.
	gives bool
}

func newBoard(v View) *board {
	b := &board{}
	b.look(v, Policy{})
	return b
}

// look resets the board to a view. It reuses what it has derived from unchanged records.
func (b *board) look(v View, p Policy) {
	known := b.knows(v)
	b.view, b.policy = v, p.WithDefaults()
	b.policy.ComingMax = max(b.policy.ComingMax, len(v.Nodes)/4)
	b.coming, b.growing, b.anyChanging = 0, false, false
	if !known {
		b.nodes, b.sorted, b.groups = make(map[string]*node, len(v.Nodes)), nil, nil
		for _, n := range v.Nodes {
			b.nodes[n.ID] = &node{Node: n}
			b.sorted = append(b.sorted, b.nodes[n.ID])
		}
		slices.SortFunc(b.sorted, func(a, b *node) int { return cmp.Compare(a.ID, b.ID) })
	}

	for _, n := range v.Nodes {
		lost := b.lost(n)
		rank := LeaderRank(v.PreferredRegions, n.Record)
		*b.nodes[n.ID] = node{
			Node: n, region: n.Record.GetRegion(), zone: n.Record.GetZone(), rank: rank, preferred: rank < len(v.PreferredRegions),
			lost: lost, sound: n.Alive && !lost,
		}
		b.nodes[n.ID].fit = b.canTakeLeaders(b.nodes[n.ID])
	}

	fit, told := 0, 0
	for _, n := range b.sorted {
		fit, told = fit+one(n.fit), told+one(n.fit && n.Load != nil)
	}
	b.measured = 2*told > fit
	b.surveyRegions()
	b.gather()
	for i := range b.groups {
		for _, m := range b.groups[i].members {
			b.count(m, b.groups[i].load.Bytes)
		}
	}
}

// knows reports whether the cached groups can be reused for a view, which requires the same nodes and replication factor.
func (b *board) knows(v View) bool {
	return b.view.Replication == v.Replication && len(b.sorted) == len(v.Nodes) &&
		!slices.ContainsFunc(v.Nodes, func(n Node) bool { return b.nodes[n.ID] == nil })
}

// odd rounds a replica count down to an odd number. An even number of voters tolerates no more failures than the next lower odd
// number.
func odd(replication int) int { return max(1, replication-(replication+1)%2) }

// lost reports whether the replicas of a node are to be replaced.
func (b *board) lost(n Node) bool {
	deadFor := time.Duration(0)
	if ms := n.Record.GetDeadSinceMs(); ms != 0 && !n.Alive {
		deadFor = b.view.Now.Sub(time.UnixMilli(int64(ms)))
	}
	return n.Record.GetState() == removed || !n.Record.GetHosts() || n.Record.GetDrain() != nil || deadFor >= b.policy.ReplaceAfter
}

// dead reports whether a node is marked as dead and has not come back.
func (n *node) dead() bool { return !n.Alive && n.Record.GetDeadSinceMs() != 0 }

// node returns the node with the given ID. If the view has no such node, it returns a placeholder whose replicas must be
// replaced.
func (b *board) node(id string) *node {
	if n, ok := b.nodes[id]; ok {
		return n
	}
	return &node{ID: id, lost: true}
}

// count adds a replica to its node's totals.
func (b *board) count(m member, bytes uint64) {
	if m.state != removing {
		m.node.replicas++
	}
	if m.state == adding || m.state == catchingUp {
		m.node.coming++
		m.node.arriving += bytes
		b.coming++
	}
}

// name returns the node's name, or its ID if it has none.
func (n *node) name() string { return cmp.Or(n.Record.GetName(), n.ID) }
