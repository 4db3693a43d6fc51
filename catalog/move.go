package catalog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// moveCatalog tracks namespaces that move between shards.
type moveCatalog struct {
	*store
	client *shardClient
}

// The move record tracks a move's progress, so any node can continue it. The namespace record determines which
// shard serves the namespace. A move is completed or aborted by a transaction that changes both.

// moveTimeout is how long a move may take before it is aborted.
const moveTimeout = time.Hour

// stopTrackingTime limits how long an unavailable shard delays the end of a backup.
const stopTrackingTime = 4 * time.Second

// abortEpochs is how much a namespace's epoch increases when its move is aborted.
const abortEpochs = 3

const (
	moveCopying = internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_COPYING
	moveDone    = internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_MOVED
	moveAborted = internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_GIVEN_UP
)

// Move is a namespace move in progress.
type Move struct {
	Namespace tenancy.NamespaceID
	Record    *internalv1.NamespaceMoveRecord
}

// Name returns TENANT/NAMESPACE.
func (m *Move) Name() string { return m.Record.GetTenant() + "/" + m.Record.GetNamespace() }

// cannotMove rejects a move.
func cannotMove(why string) error {
	return stateError("the namespace cannot be moved: "+why, "nothing was changed")
}

// BeginMove starts moving a namespace to another shard. Its errors include tenancy.ErrNamespaceNotFound.
func (c *moveCatalog) BeginMove(ctx context.Context, tenant tenancy.TenantID, name string, to shards.ShardID, reason string) error {
	return c.beginMove(ctx, tenant, name, nil, to, reason)
}

// beginMove starts a move. If from is not nil, the namespace must still have that route.
func (c *moveCatalog) beginMove(ctx context.Context, tenant tenancy.TenantID, name string, from *Route, to shards.ShardID, reason string) error {
	return retryConflicts(ctx, func() error {
		if err := c.RequireLevel(ctx, machine.LevelMoves); err != nil {
			return err
		}
		r, err := c.requireNamespace(ctx, tenant, name)
		if err != nil {
			return err
		}
		target, err := read(ctx, c.store, shardKey(to), &internalv1.ShardRecord{})
		if err != nil {
			return err
		}
		id := tenancy.NamespaceID(r.message.GetId())
		present, err := c.readMove(ctx, id)
		switch {
		case err != nil:
			return err
		case from != nil && *from != routeOf(r.message):
			return cannotMove("it has just been moved or replaced")
		case !target.exists():
			return cannotMove(fmt.Sprintf("there is no data shard %d", to))
		case target.message.GetRemoval() != nil:
			return cannotMove(fmt.Sprintf("shard %d is being removed", to))
		case r.message.GetShardId() == uint64(to):
			return cannotMove(fmt.Sprintf("it is already on shard %d", to))
		case present.exists():
			return occupied("the namespace cannot be moved", present.message)
		case !c.awaitVoters(ctx, to, target.message):
			return cannotMove(fmt.Sprintf("shard %d does not have all its replicas yet", to))
		}
		var t change
		t.expect(namespaceKey(tenant, name), r.revision)
		t.expect(shardKey(to), target.revision)
		t.replace(moveKey(id), 0, &internalv1.NamespaceMoveRecord{
			Tenant: string(tenant), Namespace: name, FromShardId: r.message.GetShardId(), ToShardId: uint64(to), Epoch: r.message.GetEpoch(),
			State: moveCopying, SinceMs: c.nowMS(),
			UntilMs: uint64(c.now().Add(moveTimeout).UnixMilli()), By: ActorOf(ctx), Reason: reason,
		})
		return c.commitForTenant(ctx, &t, tenant, name, fmt.Sprintf("moving from shard %d to shard %d", r.message.GetShardId(), to))
	})
}

// CancelMove aborts a move at an operator's request.
func (c *moveCatalog) CancelMove(ctx context.Context, tenant tenancy.TenantID, name string) error {
	r, err := c.requireNamespace(ctx, tenant, name)
	if err != nil {
		return err
	}
	id := tenancy.NamespaceID(r.message.GetId())
	move, err := c.readMove(ctx, id)
	if err != nil {
		return err
	}
	owner, err := c.readTenant(ctx, tenant)
	if err != nil {
		return err
	}
	err = ErrMoveOver
	if move.exists() {
		err = c.GiveMoveUp(ctx, &Move{Namespace: id, Record: move.message}, "canceled by "+ActorOf(ctx))
	}
	if errors.Is(err, ErrMoveOver) {
		return stateError("the namespace is not moving, or has already moved", "nothing was changed")
	}
	if err != nil {
		return err
	}
	// The mover would do this too, but requests are blocked until it is done.
	if err := c.LetStay(ctx, &Move{Namespace: id, Record: move.message}, cancelRowsMax); err != nil {
		c.log.Info("cleanup of a canceled move failed, will retry", "namespace_id", uint64(id), "err", err)
	}
	return c.Note(ctx, refOf(tenant, owner.message), name, fmt.Sprintf("move canceled; stays on shard %d", move.message.GetFromShardId()))
}

// cancelRowsMax limits the rows that a shard processes in one cleanup step.
const cancelRowsMax = 2000

// LetStay makes the source shard serve a namespace again after its move was aborted.
func (c *moveCatalog) LetStay(ctx context.Context, m *Move, rowsMax uint32) error {
	_, err := c.client.takeSteps(ctx, stayAt(m), rowsMax, moveTimeout, internalv1.MoveStep_MOVE_STEP_STAY, internalv1.MoveStep_MOVE_STEP_SETTLE)
	return err
}

// stayAt returns the route for the first cleanup step of an aborted move.
func stayAt(m *Move) Route {
	return Route{Namespace: m.Namespace, Shard: shards.ShardID(m.Record.GetFromShardId()), Epoch: m.Record.GetEpoch() + abortEpochs - 1}
}

// Moves lists the moves in progress.
func (c *moveCatalog) Moves(ctx context.Context) ([]Move, error) {
	var list []Move
	_, err := listAs(ctx, c.store, span{prefix: movesPrefix}, func(name string, r record[*internalv1.NamespaceMoveRecord]) error {
		id, err := strconv.ParseUint(name, 10, 64)
		if err != nil {
			return fmt.Errorf("invalid move key in the catalog: %w", err)
		}
		list = append(list, Move{Namespace: tenancy.NamespaceID(id), Record: r.message})
		return nil
	})
	return list, err
}

// KeepMove saves a move's progress and deadline. It returns ErrMoveOver if the move is no longer copying.
func (c *moveCatalog) KeepMove(ctx context.Context, m *Move) error {
	return changeOne(ctx, c.store, moveKey(m.Namespace), func(r record[*internalv1.NamespaceMoveRecord]) (bool, error) {
		present := r.message
		if present.GetState() != moveCopying || present.GetEpoch() != m.Record.GetEpoch() ||
			present.GetDeparture() >= departureCopying {
			return false, ErrMoveOver
		}
		present.KeysDone, present.Keys, present.UntilMs = m.Record.GetKeysDone(), m.Record.GetKeys(), m.Record.GetUntilMs()
		return true, nil
	})
}

// PrepareMove reads the records that the cutover needs. Calling finish routes the namespace to the target shard.
func (c *moveCatalog) PrepareMove(ctx context.Context, m *Move) (finish func(context.Context) error, err error) {
	arrive := func(r *internalv1.NamespaceRecord) {
		r.ShardId, r.Epoch = m.Record.GetToShardId(), m.Record.GetEpoch()+1
	}
	first, err := c.decideMove(ctx, m, moveDone, arrive)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) error {
		return retryConflicts(ctx, func() error {
			decide := first
			if first = nil; decide == nil { // read again after a conflict
				if decide, err = c.decideMove(ctx, m, moveDone, arrive); err != nil {
					return err
				}
			}
			return decide(ctx)
		})
	}, nil
}

// GiveMoveUp aborts a move. The namespace stays on the source shard.
func (c *moveCatalog) GiveMoveUp(ctx context.Context, m *Move, reason string) error {
	return c.abortMove(ctx, m, reason, 0)
}

// abortMove is GiveMoveUp. If backup is not 0, the shard remembers that ID for incremental backups.
func (c *moveCatalog) abortMove(ctx context.Context, m *Move, reason string, backup uint64) error {
	if m.Record.GetToShardId() == 0 && m.Record.GetDeparture() < departureCopying {
		c.stopTracking(ctx, m, backup)
	}
	m.Record.Reason = reason
	return retryConflicts(ctx, func() error {
		decide, err := c.decideMove(ctx, m, moveAborted, func(r *internalv1.NamespaceRecord) {
			r.Epoch = m.Record.GetEpoch() + abortEpochs
		})
		if err != nil {
			return err
		}
		return decide(ctx)
	})
}

// stopTracking ends a backup on its shard before clients learn the next epoch, so that their writes cannot overtake the step. It uses
// the backup's own epoch, which cannot undo a LEAVE. If it fails, the steps after the abort stop the tracking, and the next backup is
// a full backup.
func (c *moveCatalog) stopTracking(ctx context.Context, m *Move, backup uint64) {
	ctx, cancel := context.WithTimeout(ctx, stopTrackingTime)
	defer cancel()
	at := stayAt(m)
	at.Epoch = m.Record.GetEpoch()
	if _, err := c.client.TakeMoveStep(ctx, at, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_STAY, Backup: backup}); err != nil {
		c.log.Debug("cannot end a backup on its shard, will retry", "namespace_id", uint64(m.Namespace), "err", err)
	}
}

// decideMove reads a move's records and returns a function that commits its outcome. The function can return
// ErrConflict.
func (c *moveCatalog) decideMove(
	ctx context.Context, m *Move, state internalv1.NamespaceMoveState, edit func(*internalv1.NamespaceRecord),
) (decide func(context.Context) error, err error) {
	present, err := c.readMove(ctx, m.Namespace)
	if err != nil {
		return nil, err
	}
	if present.message.GetState() == state && present.message.GetEpoch() == m.Record.GetEpoch() { // the previous attempt's response was lost
		m.Record = present.message
		return func(context.Context) error { return nil }, nil
	}
	if present.message.GetState() != moveCopying || present.message.GetEpoch() != m.Record.GetEpoch() {
		return nil, ErrMoveOver
	}
	if present.message.GetDeparture() == departureCommitted { // D1
		return nil, errUnfinished
	}
	key := namespaceKey(tenancy.TenantID(m.Record.GetTenant()), m.Record.GetNamespace())
	r, err := read(ctx, c.store, key, &internalv1.NamespaceRecord{})
	if err != nil {
		return nil, err
	}
	if r.message.GetId() != uint64(m.Namespace) {
		return nil, ErrMoveOver
	}
	var t change
	from := r.message.GetShardId()
	edit(r.message)
	if m.Record.GetFromShardId() != 0 && m.Record.GetToShardId() != 0 { // not a backup or a restore
		cluster, err := c.readCluster(ctx)
		if err != nil {
			return nil, err
		}
		if cluster.message.GetLevel() >= machine.LevelRelief {
			r.message.MoveTimeMs = c.nowMS()
		}
	}
	t.replace(key, r.revision, r.message)
	if r.message.GetShardId() == from { // otherwise every backup would mark its namespace as changed
		t.changed = nil
	}
	present.message.State, present.message.Reason = state, m.Record.GetReason()
	t.replace(moveKey(m.Namespace), present.revision, present.message)
	if to := r.message.GetShardId(); to != from {
		if err := c.countNamespaces(ctx, &t, map[shards.ShardID]int64{shards.ShardID(from): -1, shards.ShardID(to): 1}); err != nil {
			return nil, err
		}
	}
	return func(ctx context.Context) error {
		err := c.commit(ctx, &t)
		if err == nil {
			m.Record = present.message
		}
		return err
	}, nil
}

// ErrMoveOver means that another caller has completed or aborted the move.
var ErrMoveOver = errors.New("the move is over")

// countNamespaces adds adjustments of the shards' namespace counts to t.
func (c *moveCatalog) countNamespaces(ctx context.Context, t *change, by map[shards.ShardID]int64) error {
	for id, more := range by {
		r, err := read(ctx, c.store, shardKey(id), &internalv1.ShardRecord{})
		if err != nil || !r.exists() {
			return err
		}
		r.message.Namespaces = uint64(max(int64(r.message.GetNamespaces())+more, 0))
		t.replace(shardKey(id), r.revision, r.message)
	}
	return nil
}

// moveStepsMax is the number of moves in the placement history.
const moveStepsMax = 200

// EndMove deletes the record of a finished move, and adds its outcome to the placement history.
func (c *moveCatalog) EndMove(ctx context.Context, m *Move, text string) error {
	return c.removeMove(ctx, m, func(t *change) error { return c.logMoveStep(ctx, t, "move", m.Record.GetFromShardId(), text) })
}

// removeMove deletes the record of a finished move, and lets the given function add to the transaction. Below
// machine.LevelStages, the source keeps tracking changes if a client's write has overtaken STAY. The record is then replaced with
// one that repeats the cleanup.
func (c *moveCatalog) removeMove(ctx context.Context, m *Move, also func(*change) error) error {
	return retryConflicts(ctx, func() error {
		present, err := c.readMove(ctx, m.Namespace)
		if err != nil || !present.exists() || present.message.GetEpoch() != m.Record.GetEpoch() {
			return err
		}
		var cleanup *internalv1.NamespaceMoveRecord
		if r := present.message; r.GetState() == moveAborted {
			at := Route{Namespace: m.Namespace, Shard: shards.ShardID(r.GetFromShardId()), Epoch: r.GetEpoch() + abortEpochs}
			if cleanup, err = c.cleanupFor(ctx, r.GetTenant(), r.GetNamespace(), at); err != nil {
				return err
			}
		}
		var t change
		if cleanup != nil {
			t.replace(moveKey(m.Namespace), present.revision, cleanup)
		} else {
			t.removeAt(moveKey(m.Namespace), present.revision)
		}
		if err := also(&t); err != nil {
			return err
		}
		return c.commit(ctx, &t)
	})
}

// cleanupFor returns nil unless a shard is tracking a namespace's changes. Otherwise it returns the record of a backup that has timed
// out, which the mover will end. Sending STAY without a record would be unsafe: the next move uses the same epoch, and a delayed
// step would stop its tracking.
func (c *moveCatalog) cleanupFor(ctx context.Context, tenant, name string, at Route) (*internalv1.NamespaceMoveRecord, error) {
	state, err := c.client.stateOf(ctx, at.Shard, at.Namespace)
	if err != nil || state.GetMove().GetStage() != internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_FOLLOWED {
		return nil, err
	}
	return &internalv1.NamespaceMoveRecord{
		Tenant: tenant, Namespace: name, FromShardId: uint64(at.Shard), Epoch: at.Epoch,
		State: moveCopying, SinceMs: c.nowMS(), By: ActorOf(ctx), Reason: "an earlier backup or move is being cleaned up",
	}, nil
}

// logMoveStep adds an entry to the placement history, in the slot after that of the newest move.
func (c *moveCatalog) logMoveStep(ctx context.Context, t *change, kind string, shard uint64, text string) error {
	var slot int
	var newest uint64
	_, err := listAs(ctx, c.store, span{prefix: stepsPrefix + moveStepMark}, func(name string, r record[*internalv1.PlacementStepRecord]) (err error) {
		if r.message.GetTimeMs() >= newest {
			newest = r.message.GetTimeMs()
			slot, err = strconv.Atoi(name)
			slot = (slot + 1) % moveStepsMax
		}
		return err
	})
	t.put(moveStepKey(slot), &internalv1.PlacementStepRecord{TimeMs: c.nowMS(), Kind: kind, Shard: shard, Text: text})
	return err
}

// endMove cancels any move of a namespace that is being deleted, and extends purge to both shards.
func (c *moveCatalog) endMove(ctx context.Context, t *change, id tenancy.NamespaceID, purge *internalv1.PurgeRecord) error {
	move, err := c.readMove(ctx, id)
	if err == nil {
		t.endMove(id, move, purge)
	}
	return err
}

// endMove is moveCatalog.endMove for a move record that was already read.
func (t *change) endMove(id tenancy.NamespaceID, move record[*internalv1.NamespaceMoveRecord], purge *internalv1.PurgeRecord) {
	t.expect(moveKey(id), move.revision)
	if !move.exists() {
		return
	}
	t.remove(moveKey(id))
	purge.Epoch = move.message.GetEpoch() + abortEpochs + 1 // above every epoch that the move can have used
	purge.CopyShardId = move.message.GetToShardId()
	if purge.GetCopyShardId() == purge.GetShardId() {
		purge.CopyShardId = move.message.GetFromShardId()
	}
}

// checkAllHandedOver is checkHandedOver for all namespaces of the given tenants.
func (c *moveCatalog) checkAllHandedOver(ctx context.Context, tenants ...tenancy.TenantID) error {
	moves, err := c.Moves(ctx)
	for _, m := range moves {
		if slices.Contains(tenants, tenancy.TenantID(m.Record.GetTenant())) && m.Record.GetDeparture() == departureCommitted {
			return stateError(fmt.Sprintf("the move of %s to another cluster is not finished", m.Name()), "run `flotilla namespace move` again, or with --undo")
		}
	}
	return err
}

// purgeLater adds the purge of a namespace to t. The caller replaces the namespace's record.
func (c *moveCatalog) purgeLater(ctx context.Context, t *change, tenant tenancy.TenantRef, r *internalv1.NamespaceRecord) error {
	purge := purgeOf(tenant, r, machine.LevelDepartures)
	err := c.endMove(ctx, t, tenancy.NamespaceID(r.GetId()), purge)
	t.put(purgeKey(tenancy.NamespaceID(r.GetId())), purge)
	return err
}

// settle runs the final steps of a move, so that the caller can start another operation immediately. After
// settleTime, it leaves the remaining work to the mover.
func (c *moveCatalog) settle(ctx context.Context, m *Move, at Route, kinds ...internalv1.MoveStep) error {
	if done, err := c.client.takeSteps(ctx, at, cancelRowsMax, settleTime, kinds...); err != nil || !done {
		return err
	}
	return c.removeMove(ctx, m, func(*change) error { return nil })
}

// occupied rejects an operation because a move, backup or restore is using the namespace.
func occupied(cannot string, present *internalv1.NamespaceMoveRecord) error {
	why, advice := fmt.Sprintf("it is moving to shard %d", present.GetToShardId()), "try again when `flotilla placement operations` no longer lists it"
	switch {
	case present.GetDeparture() >= departureCopying:
		why = "it is moving to another cluster"
	case present.GetToShardId() == 0 && present.GetState() == moveCopying:
		why, advice = "it is being backed up by "+present.GetBy(), "wait for the backup, or cancel it with `flotilla placement cancel-move`"
	case present.GetToShardId() == 0:
		why = "a backup of it is being ended"
	case present.GetFromShardId() == 0:
		why = "it was restored a moment ago"
	}
	return &refusal.Error{
		Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition,
		What: cannot + ": " + why, Advice: "nothing was changed, " + advice, Facts: refusal.Facts{"occupied": why},
	}
}
