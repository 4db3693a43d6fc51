package plan

import (
	"cmp"
	"slices"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// A View is the cluster at one moment.
type View struct {
	// Now is the moment.
	Now time.Time
	// Nodes are all nodes that have a record, in any order.
	Nodes []Node
	// Shards are all shards that have a placement, in the order in which they are
	// looked after: the system shard comes first.
	Shards []Shard
	// Replication is how many voters a shard should have. An even number counts
	// as one less.
	Replication int
	// Level is the cluster's feature level.
	Level uint32
	// LevelHeld is true while an upgrade hold keeps the feature level from rising.
	LevelHeld bool
	// Paused tells that nothing is to be moved: only what is noted is, and shards
	// whose leader cannot lead get another.
	Paused bool
	// Lifted tells that it is to be paused again once nothing is left to do.
	Lifted bool
}

// Node is one node of a view.
type Node struct {
	ID string
	// Record is what the catalog says of it.
	Record *internalv1.NodeRecord
	// Alive tells that it shows signs of life at this moment.
	Alive bool
	// Since is since when it does, or does not, as far as is known.
	Since time.Time
	// Load is what it has to do; nil if it does not say.
	Load *NodeLoad
}

// Shard is one shard of a view.
type Shard struct {
	ID uint64
	// Record is its placement.
	Record *internalv1.PlacementRecord
	// Load is what it has to do.
	Load ShardLoad
}

// Policy is how much is done at once, and how soon.
type Policy struct {
	// DeadAfter is for how long a node must show no sign of life until it is noted
	// as dead: one that has just joined, or could not renew its sign because the
	// system shard was away, is not. Default 5 s.
	DeadAfter time.Duration
	// ReplaceAfter is for how long a node must be dead until its replicas are
	// replaced. Default 5 min.
	ReplaceAfter time.Duration
	// LeadAfter is for how long a node must be alive until it is given shards to
	// lead. Default 10 s.
	LeadAfter time.Duration
	// ComingMax bounds the replicas that are added or catch up at a time, and
	// ComingPerNodeMax those on one node: each is sent a shard's whole state. The
	// system shard's do not wait for others. Defaults 4 and 2; a large cluster has
	// one on its way for each four nodes at least.
	ComingMax, ComingPerNodeMax int
}

// WithDefaults returns the policy with defaults in place of zeros.
func (p Policy) WithDefaults() Policy {
	p.DeadAfter = cmp.Or(p.DeadAfter, 5*time.Second)
	p.ReplaceAfter = cmp.Or(p.ReplaceAfter, 5*time.Minute)
	p.LeadAfter = cmp.Or(p.LeadAfter, 10*time.Second)
	p.ComingMax = cmp.Or(p.ComingMax, 4)
	p.ComingPerNodeMax = cmp.Or(p.ComingPerNodeMax, 2)
	return p
}

// The states of replicas and nodes, by shorter names.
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

// board is a view with what follows from it, and from the steps planned so far.
type board struct {
	view   View
	policy Policy
	nodes  map[string]*node
	sorted []*node // by id
	groups []group // of the view's shards, in their order
	// coming counts the replicas that are added or catch up.
	coming int
	// growing tells that the system shard is getting a replica, or could.
	growing bool
	// restless tells that some shard has a change on its way.
	restless bool
	// measured tells that load is known, of most nodes that can lead. So it is of nearly all shards, and nothing
	// changes for all when one node joins or is silent.
	measured bool
}

// node is what the board knows of a node.
type node struct {
	Node
	// lost tells that its replicas are to be replaced.
	lost bool
	// sound tells that it is alive and not lost; fit that it can be given shards to lead.
	sound, fit bool
	replicas   int // those that stay
	coming     int
	arriving   uint64 // what these take on disk
	leads      int
	// leading is what that costs it, and asked how much is asked of these shards; see weight. applies is
	// which part of a processor its replicas take to apply.
	leading, asked, applies float64
	// gives tells that its replicas are to leave, as it is short of something.
	gives bool
}

func newBoard(v View) *board {
	b := &board{}
	b.look(v, Policy{})
	return b
}

// look makes it the board of a view. What was made of the same records and nodes before stays.
func (b *board) look(v View, p Policy) {
	known := b.knows(v)
	b.view, b.policy = v, p.WithDefaults()
	b.policy.ComingMax = max(b.policy.ComingMax, len(v.Nodes)/4)
	b.coming, b.growing, b.restless = 0, false, false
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
		*b.nodes[n.ID] = node{Node: n, lost: lost, sound: n.Alive && !lost}
		b.nodes[n.ID].fit = b.mayBeGiven(b.nodes[n.ID])
	}
	fit, told := 0, 0
	for _, n := range b.sorted {
		fit, told = fit+one(n.fit), told+one(n.fit && n.Load != nil)
	}
	b.measured = 2*told > fit
	b.gather()
	for i := range b.groups {
		for _, m := range b.groups[i].members {
			b.count(m, b.groups[i].load.Bytes)
		}
	}
}

// knows reports whether the groups that are there could be those of a view.
func (b *board) knows(v View) bool {
	return b.view.Replication == v.Replication && len(b.sorted) == len(v.Nodes) &&
		!slices.ContainsFunc(v.Nodes, func(n Node) bool { return b.nodes[n.ID] == nil })
}

// odd is the number of voters for a number of replicas: an even number of voters survives no
// more failures than one less.
func odd(replication int) int { return max(1, replication-(replication+1)%2) }

// lost reports whether the replicas of a node are to be replaced.
func (b *board) lost(n Node) bool {
	deadFor := time.Duration(0)
	if ms := n.Record.GetDeadSinceMs(); ms != 0 && !n.Alive {
		deadFor = b.view.Now.Sub(time.UnixMilli(int64(ms)))
	}
	return n.Record.GetState() == removed || !n.Record.GetHosts() || n.Record.GetDrain() != nil || deadFor >= b.policy.ReplaceAfter
}

// dead reports whether a node is noted as dead, and has not come back.
func (n *node) dead() bool { return !n.Alive && n.Record.GetDeadSinceMs() != 0 }

// node is what is known of a node; one without a record is lost.
func (b *board) node(id string) *node {
	if n, ok := b.nodes[id]; ok {
		return n
	}
	return &node{Node: Node{ID: id}, lost: true}
}

// count adds a replica to what its node has.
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

// name is what people call a node.
func (n *node) name() string { return cmp.Or(n.Record.GetName(), n.ID) }
