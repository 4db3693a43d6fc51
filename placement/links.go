package placement

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

// Links reports the state of the network between nodes.
type Links interface {
	// Reachable reports whether this node has a route to another.
	Reachable(node string) bool
	// CutFrom returns the number of nodes that the given node has a broken link with, in either direction.
	CutFrom(node string) int
	// SlowDisk reports whether another node's Raft log is slow, or the node is unreliable in another way.
	SlowDisk(node string) bool
	// GivesUpLeaders reports whether this node has recently been cut off, lossy or much slower than its peers.
	GivesUpLeaders() bool
}

// WithLinks makes the agent keep leadership away from nodes with broken links or slow disks. Call it before Run.
func (a *Agent) WithLinks(links Links) *Agent {
	a.links = links
	return a
}

// avoidBrokenLinks transfers leadership to a voter that has fewer broken network links than this node. It does not change the
// assigned leader in the placement record. It therefore works even while placement is paused, and leadership returns to the
// assigned leader once the links are repaired.
func (o agentView) avoidBrokenLinks(shard shards.ShardID, placed *internalv1.PlacementRecord, here local) action {
	if o.links == nil || o.links.CutFrom(o.self) == 0 {
		return action{}
	}
	if here.slowDisk {
		// Stay the leader. Traffic is relayed around the broken link anyway, and with a slow disk a transfer would block writes
		// for seconds.
		return action{}
	}
	own := o.links.CutFrom(o.self)
	return o.substitute(shard, placed, here, func(s standing) bool { return s.cuts < own })
}

// leaveUnreliableNode transfers leadership to a reliable voter, if this node is unreliable or its disk is very slow. Like
// avoidBrokenLinks, it does not change the placement record.
func (o agentView) leaveUnreliableNode(shard shards.ShardID, placed *internalv1.PlacementRecord, here local) action {
	if o.links == nil || !here.verySlowDisk && !o.links.GivesUpLeaders() {
		return action{}
	}
	return o.substitute(shard, placed, here, func(standing) bool { return true })
}

// yieldToPreferred applies while this node leads in place of an assigned leader that has broken links or a slow disk. It transfers
// leadership to a voter that is at least as well connected as this node, and is in a more preferred region.
func (o agentView) yieldToPreferred(shard shards.ShardID, placed *internalv1.PlacementRecord, here local) action {
	if here.fresh || here.slowDisk || placed.GetLeaderNodeId() == o.self || !o.keepsLeading(placed) {
		return action{}
	}
	own := o.standing(o.self)
	return o.substitute(shard, placed, here, func(s standing) bool { return s.cuts <= own.cuts && s.rank < own.rank })
}

// substitute returns a transfer to the best voter that may lead in place of the assigned leader, has no slow disk, and has an
// acceptable standing.
func (o agentView) substitute(shard shards.ShardID, placed *internalv1.PlacementRecord, here local, acceptable func(standing) bool) action {
	return o.bestTransfer(placed, here, uint64(shard), func(node string) bool {
		s := o.standing(node)
		return o.maySubstitute(node) && s.slow == 0 && acceptable(s)
	})
}

// keepsLeading reports whether this node should keep leadership instead of transferring it to the assigned leader. That is the
// case if the assigned leader has a slow disk or more broken links than this node, and this node is allowed to lead in its place.
func (o agentView) keepsLeading(placed *internalv1.PlacementRecord) bool {
	assigned := placed.GetLeaderNodeId()
	return o.links != nil && (o.links.CutFrom(assigned) > o.links.CutFrom(o.self) || o.links.SlowDisk(assigned)) && o.maySubstitute(o.self)
}

// maySubstitute reports whether a node may lead in place of the assigned leader. The node must not be drained, stopping or low on
// disk space.
func (a *Agent) maySubstitute(node string) bool {
	record := a.directory.Node(node)
	return record.GetState() == internalv1.NodeState_NODE_STATE_ACTIVE && record.GetDrain() == nil
}
