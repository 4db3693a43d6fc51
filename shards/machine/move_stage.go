package machine

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// A stage is the state of a namespace on one shard.
//
//	stage     serves requests  clock    history is purged
//	empty     at epoch 1       -        -                  the shard has no state for the namespace
//	idle      yes              runs     yes
//	followed  yes              runs     no                 changes are tracked for a move or a backup
//	left      no               stopped  no                 the source, during the cutover
//	coming    no               stopped  no                 the target, while it receives parts
//	arrived   yes              stopped  yes                the target, until it learns that the catalog routes to it
//	settling  yes              runs     yes                timers and tracked changes are being cleaned up
//	dropping  no               -        -                  the rows are being deleted
//	dropped   no               -        -
type stage = internalv1.NamespaceMoveStage

const (
	stageIdle     = internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_UNSPECIFIED
	stageFollowed = internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_FOLLOWED
	stageLeft     = internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_LEFT
	stageComing   = internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_COMING
	stageArrived  = internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_ARRIVED
	stageSettling = internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_SETTLING

	// These stages are derived from other fields, and are never stored.
	stageEmpty    stage = -1
	stageDropping stage = -2
	stageDropped  stage = -3
)

const (
	stepFollow  = internalv1.MoveStep_MOVE_STEP_FOLLOW
	stepLeave   = internalv1.MoveStep_MOVE_STEP_LEAVE
	stepStay    = internalv1.MoveStep_MOVE_STEP_STAY
	stepReceive = internalv1.MoveStep_MOVE_STEP_RECEIVE
	stepArrive  = internalv1.MoveStep_MOVE_STEP_ARRIVE
	stepSettle  = internalv1.MoveStep_MOVE_STEP_SETTLE

	// stepRouted stands for any command that was routed by the catalog, such as a client's write. Its epoch proves what the catalog
	// has decided, and it can reach the shard before the step that announces that decision.
	stepRouted internalv1.MoveStep = -1
)

// A transition is one row of the state table.
type transition struct {
	step internalv1.MoveStep
	from stage
	// when is an additional condition, or nil.
	when func(*moveStep) bool
	// to is the stage once the step is complete. A step that works in slices stays in its stage until the last slice.
	to stage
	do func(*moveStep) error
}

// transitions is the state table. The first row that matches applies, and a step without a row changes nothing (see rejection).
// Steps with an older epoch than the namespace's are rejected before the table is used. The remaining changes of stage are that
// the first write makes an empty namespace idle, and that a deletion can begin in any stage (see dropNamespaceSlice).
//
//nolint:gochecknoglobals // a constant table
var transitions = [...]transition{
	{stepRouted, stageFollowed, wasAborted, stageSettling, (*moveStep).unfollow},
	{stepRouted, stageArrived, nil, stageSettling, (*moveStep).resume},

	{stepFollow, stageEmpty, nil, stageFollowed, (*moveStep).follow},
	{stepFollow, stageIdle, nil, stageFollowed, (*moveStep).follow},
	{stepFollow, stageFollowed, nil, stageFollowed, func(*moveStep) error { return nil }},

	{stepLeave, stageFollowed, nil, stageLeft, (*moveStep).leave},
	{stepLeave, stageLeft, sameEpoch, stageLeft, (*moveStep).reportCounters},

	{stepStay, stageEmpty, nil, stageIdle, (*moveStep).storeEpoch},
	{stepStay, stageIdle, nil, stageIdle, (*moveStep).storeEpoch},
	{stepStay, stageFollowed, nil, stageSettling, (*moveStep).unfollow},
	{stepStay, stageLeft, nil, stageSettling, (*moveStep).undoLeave},
	{stepStay, stageSettling, nil, stageSettling, (*moveStep).storeEpoch},

	{stepReceive, stageEmpty, newerEpoch, stageComing, (*moveStep).open},
	{stepReceive, stageDropped, newerEpoch, stageComing, (*moveStep).open},
	{stepReceive, stageComing, sameEpoch, stageComing, (*moveStep).receive},

	{stepArrive, stageComing, awaitsRoute, stageArrived, (*moveStep).arrive},
	{stepArrive, stageComing, sameEpoch, stageSettling, (*moveStep).arrive},

	{stepSettle, stageIdle, storesEarlyAbort, stageIdle, (*moveStep).storeEpoch},
	{stepSettle, stageArrived, nil, stageSettling, (*moveStep).resume},
	{stepSettle, stageSettling, nil, stageIdle, (*moveStep).settle},
}

func sameEpoch(s *moveStep) bool { return s.epoch == s.ns.epoch }

func newerEpoch(s *moveStep) bool { return s.epoch > s.ns.epoch }

// wasAborted relies on the catalog: it raises the epoch on the source only when it aborts a move or ends a backup.
func wasAborted(s *moveStep) bool { return newerEpoch(s) && !s.m.predatesStages() }

// awaitsRoute is false for a restore, whose leases get their full TTLs and must be loaded for RECONCILE.
func awaitsRoute(s *moveStep) bool {
	return sameEpoch(s) && s.req.GetState().GetMove().GetStage() == stageLeft && !s.m.predatesStages()
}

// storesEarlyAbort is for a move that was aborted before FOLLOW. Reads fail until the shard has the catalog's epoch.
func storesEarlyAbort(s *moveStep) bool { return !s.m.predatesEarlyAbort() }

func (n *namespace) stage() stage {
	switch {
	case n.drop.GetDone():
		return stageDropped
	case n.drop != nil:
		return stageDropping
	case n.move == nil && n.epoch == 0:
		return stageEmpty
	default:
		return n.move.GetStage()
	}
}

// noteRouted applies stepRouted, for a command whose epoch is not older than the namespace's.
func (m *Machine) noteRouted(b Batch, ns *namespace, epoch uint64) error {
	if ns.move == nil {
		return nil
	}
	s := moveStep{m: m, b: b, ns: ns, epoch: epoch, response: &internalv1.MoveNamespaceResponse{}}
	return s.advance(stepRouted)
}

// advance applies a step according to the state table.
func (s *moveStep) advance(step internalv1.MoveStep) error {
	from := s.ns.stage()
	for _, t := range &transitions {
		if t.step == step && t.from == from && (t.when == nil || t.when(s)) {
			s.to = t.to
			return t.do(s)
		}
	}
	if (step == stepReceive || step == stepArrive) && s.ns.here() && sameEpoch(s) { // a repetition after the arrival
		s.response.Arrived = true
		return nil
	}
	return s.rejection(step, from)
}

// rejection returns the error for a step that has no transition, or nil if the step is allowed to have no effect.
func (s *moveStep) rejection(step internalv1.MoveStep, from stage) error {
	switch {
	case step == stepFollow && !s.ns.here(), step == stepReceive && from == stageDropped:
		return &WrongEpochError{Epoch: s.ns.epoch}
	case step == stepFollow:
		return notNow("an earlier move is not finished")
	case step == stepLeave:
		return notNow("the namespace's changes are not being tracked")
	case step == stepStay:
		return notNow("the shard does not have the namespace")
	case step == stepReceive && from == stageDropping:
		return notNow("the shard has not yet removed its old copy of the namespace")
	case step == stepReceive:
		return notNow("the shard has the namespace already")
	case step == stepArrive:
		return notNow("the namespace is not moving to this shard")
	default:
		return nil
	}
}

// notNow returns the error for a step of a move that arrives out of order.
func notNow(why string) error {
	return &mvcc.InvalidError{Field: "step", Message: "cannot run now: " + why}
}
