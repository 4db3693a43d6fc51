package catalog

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// A namespace that moves has a record, which says how far it is, whoever moves it. Its own record says who
// serves it: a move is done, or given up, with the transaction that changes both.

// moveTime is how long a move may take before it is given up.
const moveTime = time.Hour

// givenUp is by how much the epoch of a namespace is greater once its move was given up.
const givenUp = 3

const (
	moveCopying = internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_COPYING
	moveDone    = internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_MOVED
	moveAborted = internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_GIVEN_UP
)

// Move is a namespace that moves.
type Move struct {
	Namespace tenancy.NamespaceID
	Record    *internalv1.NamespaceMoveRecord
}

// Name is the namespace as people write it.
func (m *Move) Name() string { return m.Record.GetTenant() + "/" + m.Record.GetNamespace() }

// cannotMove says why a namespace does not move.
func cannotMove(why string) error {
	return stateError("the namespace cannot be moved: "+why, "nothing was changed")
}

// BeginMove has a namespace move to another shard. It returns tenancy.ErrNamespaceNotFound, or why it cannot.
func (c *Catalog) BeginMove(ctx context.Context, tenant tenancy.TenantID, name string, to shards.ShardID, reason string) error {
	return retryConflicts(ctx, func() error {
		if err := c.RequireLevel(ctx, machine.LevelMoves); err != nil {
			return err
		}
		r, err := c.requireNamespace(ctx, tenant, name)
		if err != nil {
			return err
		}
		target, err := read(ctx, c, shardKey(to), &internalv1.ShardRecord{})
		if err != nil {
			return err
		}
		id := tenancy.NamespaceID(r.message.GetId())
		present, err := c.readMove(ctx, id)
		switch {
		case err != nil:
			return err
		case !target.exists():
			return cannotMove(fmt.Sprintf("there is no shard %d for namespaces", to))
		case target.message.GetRemoval() != nil:
			return cannotMove(fmt.Sprintf("shard %d is taken away", to))
		case r.message.GetShardId() == uint64(to):
			return cannotMove(fmt.Sprintf("it is on shard %d already", to))
		case present.exists():
			return occupied("the namespace cannot be moved", present.message)
		}
		var t change
		t.expect(namespaceKey(tenant, name), r.revision)
		t.expect(shardKey(to), target.revision)
		t.replace(moveKey(id), 0, &internalv1.NamespaceMoveRecord{
			Tenant: string(tenant), Namespace: name, FromShardId: r.message.GetShardId(), ToShardId: uint64(to), Epoch: r.message.GetEpoch(),
			State: moveCopying, SinceMs: c.nowMS(),
			UntilMs: uint64(c.now().Add(moveTime).UnixMilli()), By: ActorOf(ctx), Reason: reason,
		})
		return c.commitForTenant(ctx, &t, tenant, name, fmt.Sprintf("moves from shard %d to shard %d", r.message.GetShardId(), to))
	})
}

// CancelMove has a namespace stay where it is that is moving.
func (c *Catalog) CancelMove(ctx context.Context, tenant tenancy.TenantID, name string) error {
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
		return stateError("the namespace is not moving, or has moved already", "nothing was changed")
	}
	if err != nil {
		return err
	}
	// Whoever moves it does so too, but its callers wait for it.
	if err := c.LetStay(ctx, &Move{Namespace: id, Record: move.message}, cancelRowsMax); err != nil {
		c.log.Info("a namespace stays where it is a little later", "namespace_id", uint64(id), "err", err)
	}
	return c.Note(ctx, refOf(tenant, owner.message), name, fmt.Sprintf("stays on shard %d", move.message.GetFromShardId()))
}

// cancelRowsMax is how many rows CancelMove has a shard look at in one step.
const cancelRowsMax = 2000

// LetStay has the shard serve a namespace as before whose move was given up.
func (c *Catalog) LetStay(ctx context.Context, m *Move, rowsMax uint32) error {
	_, err := c.takeSteps(ctx, stayAt(m), rowsMax, moveTime, internalv1.MoveStep_MOVE_STEP_STAY, internalv1.MoveStep_MOVE_STEP_SETTLE)
	return err
}

// stayAt is where a namespace stays whose move was given up, under the epoch of the first step.
func stayAt(m *Move) Route {
	return Route{Namespace: m.Namespace, Shard: shards.ShardID(m.Record.GetFromShardId()), Epoch: m.Record.GetEpoch() + givenUp - 1}
}

// takeSteps takes steps one after another, each under the next epoch and until nothing is left to do in it. It tells
// whether it has come to their end, and takes no other part once it has taken too long.
func (c *Catalog) takeSteps(ctx context.Context, at Route, rowsMax uint32, most time.Duration, kinds ...internalv1.MoveStep) (done bool, err error) {
	for began := time.Now(); len(kinds) > 0; {
		part, err := c.TakeMoveStep(ctx, at, &internalv1.MoveNamespace{Step: kinds[0], RowsMax: rowsMax})
		late, ok := errors.AsType[*machine.WrongEpochError](err)
		further := ok && len(kinds) > 1 && late.Epoch == at.Epoch+1 // somebody else has taken this one
		switch {
		case err != nil && !further:
			return false, err
		case !part.GetMore():
			kinds = kinds[1:]
			at.Epoch++
		case time.Since(began) > most:
			return false, nil
		}
	}
	return true, nil
}

// Moves lists the namespaces that move.
func (c *Catalog) Moves(ctx context.Context) ([]Move, error) {
	var list []Move
	_, err := listAs(ctx, c, span{prefix: movesPrefix}, func(name string, r record[*internalv1.NamespaceMoveRecord]) error {
		id, err := strconv.ParseUint(name, 10, 64)
		if err != nil {
			return fmt.Errorf("the catalog has a move without a number: %w", err)
		}
		list = append(list, Move{Namespace: tenancy.NamespaceID(id), Record: r.message})
		return nil
	})
	return list, err
}

// KeepMove writes down how many keys of a namespace were copied. It returns ErrMoveOver if that is of no use
// any more.
func (c *Catalog) KeepMove(ctx context.Context, m *Move) error {
	return changeOne(ctx, c, moveKey(m.Namespace), func(r record[*internalv1.NamespaceMoveRecord]) (bool, error) {
		present := r.message
		if present.GetState() != moveCopying || present.GetEpoch() != m.Record.GetEpoch() ||
			present.GetDeparture() >= departureCopying {
			return false, ErrMoveOver
		}
		present.KeysDone, present.Keys, present.UntilMs = m.Record.GetKeysDone(), m.Record.GetKeys(), m.Record.GetUntilMs()
		return true, nil
	})
}

// PrepareMove reads what there is to know for having the namespace served where it moves to, which finish does.
func (c *Catalog) PrepareMove(ctx context.Context, m *Move) (finish func(context.Context) error, err error) {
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
			if first = nil; decide == nil { // something has changed since
				if decide, err = c.decideMove(ctx, m, moveDone, arrive); err != nil {
					return err
				}
			}
			return decide(ctx)
		})
	}, nil
}

// GiveMoveUp has the namespace stay where it was.
func (c *Catalog) GiveMoveUp(ctx context.Context, m *Move, reason string) error {
	m.Record.Reason = reason
	return retryConflicts(ctx, func() error {
		decide, err := c.decideMove(ctx, m, moveAborted, func(r *internalv1.NamespaceRecord) {
			r.Epoch = m.Record.GetEpoch() + givenUp
		})
		if err != nil {
			return err
		}
		return decide(ctx)
	})
}

// decideMove reads the records of a move, and returns how to have it decided. That may meet ErrConflict.
func (c *Catalog) decideMove(
	ctx context.Context, m *Move, state internalv1.NamespaceMoveState, edit func(*internalv1.NamespaceRecord),
) (decide func(context.Context) error, err error) {
	present, err := c.readMove(ctx, m.Namespace)
	if err != nil {
		return nil, err
	}
	if present.message.GetState() == state && present.message.GetEpoch() == m.Record.GetEpoch() { // the last attempt's answer was lost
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
	r, err := read(ctx, c, key, &internalv1.NamespaceRecord{})
	if err != nil {
		return nil, err
	}
	if r.message.GetId() != uint64(m.Namespace) {
		return nil, ErrMoveOver
	}
	var t change
	from := r.message.GetShardId()
	edit(r.message)
	t.replace(key, r.revision, r.message)
	if r.message.GetShardId() == from { // as after a backup, which would else outdate itself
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

// ErrMoveOver says that a move was ended, or decided otherwise, by somebody else.
var ErrMoveOver = errors.New("the move is over")

// countNamespaces keeps the numbers of namespaces on shards, of which some have more.
func (c *Catalog) countNamespaces(ctx context.Context, t *change, by map[shards.ShardID]int64) error {
	for id, more := range by {
		r, err := read(ctx, c, shardKey(id), &internalv1.ShardRecord{})
		if err != nil || !r.exists() {
			return err
		}
		r.message.Namespaces = uint64(max(int64(r.message.GetNamespaces())+more, 0))
		t.replace(shardKey(id), r.revision, r.message)
	}
	return nil
}

// moveStepsMax is how many moves the list of what placement has done keeps.
const moveStepsMax = 200

// EndMove forgets a move of which nothing is left to do, and notes what came of it.
func (c *Catalog) EndMove(ctx context.Context, m *Move, text string) error {
	return retryConflicts(ctx, func() error {
		present, err := c.readMove(ctx, m.Namespace)
		if err != nil || !present.exists() || present.message.GetEpoch() != m.Record.GetEpoch() {
			return err
		}
		var t change
		t.removeAt(moveKey(m.Namespace), present.revision)
		if err := c.logMoveStep(ctx, &t, "move", m.Record.GetFromShardId(), text); err != nil {
			return err
		}
		return c.commit(ctx, &t)
	})
}

// logMoveStep adds an entry to the placement history, in the slot after that of the newest move.
func (c *Catalog) logMoveStep(ctx context.Context, t *change, kind string, shard uint64, text string) error {
	var place int
	var newest uint64
	_, err := listAs(ctx, c, span{prefix: stepsPrefix + moveStepMark}, func(name string, r record[*internalv1.PlacementStepRecord]) (err error) {
		if r.message.GetTimeMs() >= newest {
			newest = r.message.GetTimeMs()
			place, err = strconv.Atoi(name)
			place = (place + 1) % moveStepsMax
		}
		return err
	})
	t.put(moveStepKey(place), &internalv1.PlacementStepRecord{TimeMs: c.nowMS(), Kind: kind, Shard: shard, Text: text})
	return err
}

// endMove ends the move of a namespace that is deleted, if there is one: what both shards have of it is to be
// removed.
func (c *Catalog) endMove(ctx context.Context, t *change, id tenancy.NamespaceID, purge *internalv1.PurgeRecord) error {
	move, err := c.readMove(ctx, id)
	if err == nil {
		t.endMove(id, move, purge)
	}
	return err
}

// endMove is the same for a move that was read.
func (t *change) endMove(id tenancy.NamespaceID, move record[*internalv1.NamespaceMoveRecord], purge *internalv1.PurgeRecord) {
	t.expect(moveKey(id), move.revision)
	if !move.exists() {
		return
	}
	t.remove(moveKey(id))
	purge.Epoch = move.message.GetEpoch() + givenUp + 1 // above all that the move may have used
	purge.CopyShardId = move.message.GetToShardId()
	if purge.GetCopyShardId() == purge.GetShardId() {
		purge.CopyShardId = move.message.GetFromShardId()
	}
}

// TakeMoveStep has a shard take a step of a move, under an epoch.
func (c *Catalog) TakeMoveStep(ctx context.Context, at Route, step *internalv1.MoveNamespace) (*internalv1.MoveNamespaceResponse, error) {
	answer, err := answerAs[*internalv1.MoveNamespaceResponse](c.proposeAt(ctx, at, &internalv1.Command{
		Operation: &internalv1.Command_MoveNamespace{MoveNamespace: step},
	}))
	if err != nil {
		return nil, fmt.Errorf("%s namespace %d on shard %d: %w", verbOf(step.GetStep()), at.Namespace, at.Shard, err)
	}
	if answer.GetNotYet() {
		return nil, errNotYet
	}
	return answer, nil
}

// errNotYet says that the leader of a shard has yet to raise its level, as it does soon after the cluster.
var errNotYet = &refusal.Error{
	Reason: flotillav1.Reason_REASON_SHARD_BUSY, Code: codes.Unavailable,
	What: "the shard takes no part in moves yet", Advice: "nothing was applied, try again", RetryAfter: 100 * time.Millisecond,
}

func verbOf(step internalv1.MoveStep) string {
	return strings.ToLower(strings.TrimPrefix(step.String(), "MOVE_STEP_"))
}

// Export reads the next part of a namespace that moves.
func (c *Catalog) Export(ctx context.Context, at Route, req *internalv1.ExportNamespace) (*internalv1.ExportNamespaceResponse, error) {
	part, err := answerAs[*internalv1.ExportNamespaceResponse](c.query(ctx, at.Shard, at.Namespace, req))
	if err != nil {
		return nil, fmt.Errorf("export namespace %d of shard %d: %w", at.Namespace, at.Shard, err)
	}
	return part, nil
}

// DropMoved removes a slice of what a shard has of a namespace that another one serves. It reports whether there is
// more.
func (c *Catalog) DropMoved(ctx context.Context, at Route, rowsMax uint32) (more bool, err error) {
	return c.dropSlice(ctx, at, &internalv1.DropNamespaceSlice{RowsMax: rowsMax, Moved: true})
}
