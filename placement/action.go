package placement

import (
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

// verb is the kind of an action.
type verb string

const (
	// These actions are performed by the node that hosts the replica. The state diagram in record.proto calls this node N.
	verbStart   verb = "start"
	verbFirst   verb = "start as the first"
	verbVoter   verb = "note as running"
	verbCatchUp verb = "catch up"
	verbDrop    verb = "drop"
	// These actions are performed by the node that leads the shard. The state diagram in record.proto calls this node L.
	verbAdd      verb = "add"
	verbPromote  verb = "promote"
	verbRemove   verb = "remove"
	verbTransfer verb = "transfer leadership to"
)

// action is one thing that an agent must do for a shard. The zero value means that there is nothing to do.
type action struct {
	verb    verb
	shard   shards.ShardID
	replica uint64
	node    string // the node that hosts the replica
}

// local describes this node's replica of a shard.
type local struct {
	replica uint64 // 0 if the node runs no replica of the shard
	leads   bool
	// fresh is set if the replica became leader less than handOverAfter ago. The previous leader may then have died without being
	// marked as dead yet.
	fresh bool
	// slowDisk and verySlowDisk are copied from shards.ReplicaStatus.
	slowDisk, verySlowDisk bool
}

// agentView is what an agent knows about the nodes when it chooses an action.
type agentView struct {
	self string
	// alive reports whether a node sends heartbeats and is reachable.
	alive func(node string) bool
	// links reports the state of the network, and may be nil. maySubstitute reports whether a node may lead a shard in place of
	// the shard's assigned leader (see Agent.maySubstitute).
	links         Links
	maySubstitute func(node string) bool
	// standing returns how suitable a node is to take over leadership.
	standing func(node string) standing
}

// next returns the next action for a shard, given its placement record and the local replica.
func (o agentView) next(shard shards.ShardID, placed *internalv1.PlacementRecord, here local) action {
	if placed == nil {
		return action{} // the shard has no placement
	}
	act := o.ownReplica(placed, here)
	if act.verb == "" && here.leads {
		act = o.ledGroup(placed, here)
	}
	if act.verb == "" && here.leads {
		act = o.avoidBrokenLinks(shard, placed, here)
	}
	if act.verb == "" && here.leads {
		act = o.leaveUnreliableNode(shard, placed, here)
	}
	if act.verb == "" && here.leads {
		act = o.yieldToPreferred(shard, placed, here)
	}
	act.shard = shard
	return act
}

// ownReplica returns the action that this node's own replica needs.
func (o agentView) ownReplica(placed *internalv1.PlacementRecord, here local) action {
	own := slices.DeleteFunc(slices.Clone(placed.GetReplicas()), func(r *internalv1.ReplicaRecord) bool { return r.GetNodeId() != o.self })
	isHere := func(r *internalv1.ReplicaRecord) bool { return r.GetReplicaId() == here.replica }
	if here.replica != 0 && !slices.ContainsFunc(own, isHere) {
		return action{verb: verbDrop, replica: here.replica, node: o.self}
	}

	for _, r := range own {
		act := action{replica: r.GetReplicaId(), node: o.self}
		switch runs := isHere(r); r.GetState() {
		case internalv1.ReplicaState_REPLICA_STATE_FIRST:
			act.verb = verbFirst
			if runs {
				act.verb = verbVoter
			}

		case internalv1.ReplicaState_REPLICA_STATE_CATCHING_UP:
			act.verb = verbStart
			if runs {
				act.verb = verbCatchUp
			}

		case internalv1.ReplicaState_REPLICA_STATE_CAUGHT_UP,
			internalv1.ReplicaState_REPLICA_STATE_PROMOTING,
			internalv1.ReplicaState_REPLICA_STATE_VOTER:
			if !runs {
				act.verb = verbStart
			}

		default: // the leader must change the Raft group first
		}
		if act.verb != "" {
			return act
		}
	}
	return action{}
}

// ledGroup returns the next change to a Raft group that this node leads. Removals come first, so that the quorum does not depend
// on a departing replica while new ones are added.
func (o agentView) ledGroup(placed *internalv1.PlacementRecord, here local) action {
	verbs := map[internalv1.ReplicaState]verb{
		internalv1.ReplicaState_REPLICA_STATE_REMOVING:  verbRemove,
		internalv1.ReplicaState_REPLICA_STATE_ADDING:    verbAdd,
		internalv1.ReplicaState_REPLICA_STATE_PROMOTING: verbPromote,
	}

	for _, state := range []internalv1.ReplicaState{
		internalv1.ReplicaState_REPLICA_STATE_REMOVING,
		internalv1.ReplicaState_REPLICA_STATE_ADDING,
		internalv1.ReplicaState_REPLICA_STATE_PROMOTING,
	} {
		for _, r := range placed.GetReplicas() {
			if r.GetState() != state {
				continue
			}
			if state == internalv1.ReplicaState_REPLICA_STATE_REMOVING && r.GetReplicaId() == here.replica {
				return o.handOver(placed, here) // a leader does not remove itself
			}
			if state == internalv1.ReplicaState_REPLICA_STATE_PROMOTING && !o.alive(r.GetNodeId()) {
				continue // a dead voter would enlarge the quorum without contributing to it
			}
			return action{verb: verbs[state], replica: r.GetReplicaId(), node: r.GetNodeId()}
		}
	}

	if here.fresh {
		return action{} // this node may have been elected because the assigned leader has just died
	}
	if here.slowDisk && o.maySubstitute(o.self) {
		return action{} // a transfer would block writes for about ten slow disk syncs, which is too costly just to balance leaders
	}

	if o.keepsLeading(placed) {
		return action{}
	}
	return o.leaderTransfer(placed, here)
}

// leaderTransfer returns a transfer to the assigned leader, if that replica can lead.
func (o agentView) leaderTransfer(placed *internalv1.PlacementRecord, here local) action {
	for _, r := range placed.GetReplicas() {
		if r.GetNodeId() == placed.GetLeaderNodeId() && o.mayLead(r, here) {
			return action{verb: verbTransfer, replica: r.GetReplicaId(), node: r.GetNodeId()}
		}
	}
	return action{}
}

// handOver returns an action that transfers leadership to the assigned leader. If that replica cannot lead, it chooses the best
// other voter that can.
func (o agentView) handOver(placed *internalv1.PlacementRecord, here local) action {
	if act := o.leaderTransfer(placed, here); act.verb != "" {
		return act
	}
	return o.bestTransfer(placed, here, 0, func(string) bool { return true })
}

// mayLead reports whether leadership can be handed to a replica.
func (o agentView) mayLead(r *internalv1.ReplicaRecord, here local) bool {
	return r.GetState() == internalv1.ReplicaState_REPLICA_STATE_VOTER && r.GetReplicaId() != here.replica &&
		r.GetNodeId() != o.self && o.alive(r.GetNodeId())
}
