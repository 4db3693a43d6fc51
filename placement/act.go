package placement

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

// serve performs the next action that a shard needs, and reports whether there was one.
func (a *Agent) serve(ctx context.Context, id shards.ShardID) (acted bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, actTimeout)
	defer cancel()
	placed, err := a.placements.Placement(ctx, id) // read the current record, as A1 requires
	if err != nil {
		return false, err
	}

	here := a.status(id)
	// Delete the data of lost replicas before doing anything else. The Raft engine cannot delete that data once another replica
	// of the same shard runs on this node.
	if acted, err := a.forget(ctx, id, placed); acted || err != nil {
		return acted, err
	}

	if needsReplacement(placed, here) {
		act := action{shard: id, replica: here.Replica, node: a.self}
		if a.replaceable(act, placed) {
			a.log.Error("a replica differs from a quorum and is being replaced", "shard_id", uint64(id), "replica_id", here.Replica)
			return true, a.giveUp(ctx, act)
		}
	}

	act := a.view().next(id, placed, a.locally(here))
	switch act.verb {
	case "":
	case verbTransfer:
		acted, err = a.transfer(ctx, act)
	default:
		acted, err = true, a.do(ctx, act, placed)
	}
	if err != nil {
		return false, fmt.Errorf("shard %d: %s replica %d: %w", id, act.verb, act.replica, err)
	}

	if !acted && a.comparable(id, here) {
		return true, a.compare(ctx, id, here)
	}
	return acted, nil
}

// status returns the status of this node's replica of a shard, or the zero value if it has none.
func (a *Agent) status(id shards.ShardID) shards.ReplicaStatus {
	for _, r := range a.host.Replicas() {
		if r.Shard == id {
			return r
		}
	}
	return shards.ReplicaStatus{}
}

// do performs one action, and updates the placement record accordingly.
func (a *Agent) do(ctx context.Context, act action, placed *internalv1.PlacementRecord) error {
	switch act.verb {
	case verbStart, verbFirst:
		return a.start(ctx, act, placed)
	case verbVoter:
		return a.note(ctx, act, internalv1.ReplicaState_REPLICA_STATE_FIRST, internalv1.ReplicaState_REPLICA_STATE_VOTER)
	case verbCatchUp:
		if err := a.host.Current(ctx, act.shard); err != nil {
			return err
		}
		return a.note(ctx, act, internalv1.ReplicaState_REPLICA_STATE_CATCHING_UP, internalv1.ReplicaState_REPLICA_STATE_CAUGHT_UP)
	case verbDrop:
		a.log.Info("replica is dropped", "shard_id", uint64(act.shard), "replica_id", act.replica)
		return a.host.DropReplica(ctx, act.shard, act.replica)
	case verbAdd:
		if err := a.host.AddNonVoting(ctx, act.shard, act.replica, act.node); err != nil {
			return err
		}
		return a.note(ctx, act, internalv1.ReplicaState_REPLICA_STATE_ADDING, internalv1.ReplicaState_REPLICA_STATE_CATCHING_UP)
	case verbPromote:
		if err := a.host.Promote(ctx, act.shard, act.replica, act.node); err != nil {
			return err
		}
		return a.note(ctx, act, internalv1.ReplicaState_REPLICA_STATE_PROMOTING, internalv1.ReplicaState_REPLICA_STATE_VOTER)
	case verbRemove:
		if err := a.host.RemoveReplica(ctx, act.shard, act.replica); err != nil {
			return err
		}
		return a.deleteRecord(ctx, act)
	default:
		return fmt.Errorf("unknown action %q", act.verb)
	}
}

// start starts a replica. A replica that has lost its log must not start, because it has forgotten its votes and the entries that
// it acknowledged. start marks such a replica for replacement, or returns an error if the shard has no other voter.
func (a *Agent) start(ctx context.Context, act action, placed *internalv1.PlacementRecord) error {
	err := a.host.StartReplica(shards.ReplicaSpec{Shard: act.shard, Replica: act.replica, First: act.verb == verbFirst, Quarantine: placed.GetQuarantine()})
	if !errors.As(err, new(*shards.LogMissingError)) {
		return err
	}
	if !a.replaceable(act, placed) {
		return err
	}
	a.log.Error("a replica has lost data and is being replaced", "shard_id", uint64(act.shard), "replica_id", act.replica)
	a.Lost(act.shard, act.replica)
	return a.giveUp(ctx, act)
}

// replaceable reports whether the shard has another voter from which a replacement could copy the data.
func (*Agent) replaceable(act action, placed *internalv1.PlacementRecord) bool {
	return slices.ContainsFunc(placed.GetReplicas(), func(r *internalv1.ReplicaRecord) bool {
		return r.GetState() == internalv1.ReplicaState_REPLICA_STATE_VOTER && r.GetReplicaId() != act.replica
	})
}

// giveUp marks a replica of this node for removal from its group. The placement loop then adds a replacement with a new ID.
func (a *Agent) giveUp(ctx context.Context, act action) error {
	return a.edit(ctx, act, func(r *internalv1.ReplicaRecord) bool {
		changed := r.GetState() != internalv1.ReplicaState_REPLICA_STATE_REMOVING
		r.State = internalv1.ReplicaState_REPLICA_STATE_REMOVING
		return changed
	})
}

// needsReplacement reports whether the local replica has diverged from a quorum and is not yet marked for removal.
func needsReplacement(placed *internalv1.PlacementRecord, here shards.ReplicaStatus) bool {
	return here.Verdict == shards.VerdictOutvoted && slices.ContainsFunc(placed.GetReplicas(), func(r *internalv1.ReplicaRecord) bool {
		return r.GetReplicaId() == here.Replica && r.GetState() != internalv1.ReplicaState_REPLICA_STATE_REMOVING
	})
}

// forget deletes the remaining data of a replica that has lost its log, once the Raft group has removed the replica. Until then,
// the marker that records the replica's existence on this node must stay, because it prevents the replica from being started with
// an empty log.
func (a *Agent) forget(ctx context.Context, id shards.ShardID, placed *internalv1.PlacementRecord) (acted bool, err error) {
	for _, lost := range a.lostOf(id) {
		if a.status(id).Replica == lost {
			a.found(id, lost) // the replica has started after all, so it is no longer lost
			continue
		}
		if placed == nil || hasReplica(placed, lost) {
			continue
		}
		if err := a.host.DropReplica(ctx, id, lost); err != nil {
			return false, fmt.Errorf("shard %d: drop the remaining data of replica %d: %w", id, lost, err)
		}
		a.found(id, lost)
		return true, nil
	}
	return false, nil
}

func hasReplica(placed *internalv1.PlacementRecord, id uint64) bool {
	return slices.ContainsFunc(placed.GetReplicas(), func(r *internalv1.ReplicaRecord) bool { return r.GetReplicaId() == id })
}

// transfer hands leadership to another replica. It does nothing while it is backing off after a failed transfer, or while
// transfersMax transfers are already in progress. In those cases, the agent tries again the next time that it checks the shard.
func (a *Agent) transfer(ctx context.Context, act action) (acted bool, err error) {
	a.mu.Lock()
	w := a.work(act.shard)
	wait := time.Until(w.handOverAt)
	a.mu.Unlock()
	if wait > 0 {
		return false, nil
	}

	select {
	case a.transfers <- struct{}{}:
		defer func() { <-a.transfers }()
	default:
		return false, nil
	}

	err = a.host.TransferLeader(ctx, act.shard, act.replica)
	a.mu.Lock()
	defer a.mu.Unlock()
	if errors.Is(err, shards.ErrSuccessorNotReady) {
		w.handOverAt = time.Now().Add(notReadyRetry)
		return false, err
	}
	if err != nil {
		w.handOverAt = time.Now().Add(pacing.Backoff{First: handOverMin, Max: handOverMax}.Delay(w.handOvers))
		w.handOvers++
		return false, err
	}

	w.handOvers = 0
	a.log.Info("leadership was handed over", "shard_id", uint64(act.shard), "replica_id", act.replica, "node", act.node)
	return true, nil
}

// note changes a replica's state in the placement record. It does nothing if the replica is no longer in the expected state.
func (a *Agent) note(ctx context.Context, act action, from, to internalv1.ReplicaState) error {
	return a.edit(ctx, act, func(r *internalv1.ReplicaRecord) bool {
		if r.GetState() != from {
			return false
		}
		r.State = to
		return true
	})
}

// edit changes the record of the action's replica, if that record exists.
func (a *Agent) edit(ctx context.Context, act action, edit func(*internalv1.ReplicaRecord) bool) error {
	return a.placements.ChangePlacement(ctx, act.shard, func(placed *internalv1.PlacementRecord) bool {
		for _, r := range placed.GetReplicas() {
			if r.GetReplicaId() == act.replica {
				return edit(r)
			}
		}
		return false
	})
}

// deleteRecord deletes the record of a replica that has left the group.
func (a *Agent) deleteRecord(ctx context.Context, act action) error {
	return a.placements.ChangePlacement(ctx, act.shard, func(placed *internalv1.PlacementRecord) bool {
		before := len(placed.GetReplicas())
		placed.Replicas = slices.DeleteFunc(placed.GetReplicas(), func(r *internalv1.ReplicaRecord) bool {
			return r.GetReplicaId() == act.replica && r.GetState() == internalv1.ReplicaState_REPLICA_STATE_REMOVING
		})
		return len(placed.GetReplicas()) != before
	})
}

// compare removes Raft group members that are missing from the placement record. Such a member can be left behind by a leader
// that was deposed while adding it. The removal is safe because a member is always recorded before it is added to the group, and
// because compare reads the record after it has read the group's members.
func (a *Agent) compare(ctx context.Context, id shards.ShardID, here shards.ReplicaStatus) error {
	members, err := a.host.Membership(ctx, id)
	if err != nil {
		return err
	}
	placed, err := a.placements.Placement(ctx, id)
	if err != nil {
		return err
	}

	if placed == nil || !hasReplica(placed, here.Replica) {
		return nil // a record that lacks even this replica cannot be trusted
	}
	for _, m := range members {
		if hasReplica(placed, m.Replica) {
			continue
		}
		a.log.Warn("removing an unknown replica from its Raft group", "shard_id", uint64(id), "replica_id", m.Replica, "node", m.Node)
		if err := a.host.RemoveReplica(ctx, id, m.Replica); err != nil {
			return err
		}
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	w := a.work(id)
	w.term, w.checked = here.Term, time.Now()
	return nil
}
