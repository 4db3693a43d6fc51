package namespaces

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/internal/clustertime"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/internal/clock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// MoveTable tracks namespaces that move between shards.
type MoveTable struct {
	store     *store.Store
	clock     *clock.Clock
	log       *slog.Logger
	audit     *audit.Writer
	allocator *cluster.Allocator
	cluster   *cluster.Topology
	client    *ShardClient
}

// NewMoveTable creates the MoveTable from the parts of the catalog that it uses.
func NewMoveTable(
	st *store.Store, clk *clock.Clock, log *slog.Logger, auditor *audit.Writer, allocator *cluster.Allocator,
	members *cluster.Topology, client *ShardClient,
) *MoveTable {
	return &MoveTable{
		store: st, clock: clk, log: log, audit: auditor, allocator: allocator, cluster: members, client: client,
	}
}

// The move record tracks a move's progress, so any node can continue it. The namespace record determines which
// shard serves the namespace. A move is completed or aborted by a transaction that changes both.

// moveTimeout is how long a move may take before it is aborted.
const moveTimeout = time.Hour

// stopTrackingTime limits how long an unavailable shard delays the end of a backup.
const stopTrackingTime = 4 * time.Second

// AbortEpochs is how much a namespace's epoch increases when its move is aborted.
const AbortEpochs = 3

// The outcomes of a move.
const (
	MoveDone    = internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_MOVED
	MoveAborted = internalv1.NamespaceMoveState_NAMESPACE_MOVE_STATE_GIVEN_UP
)

// Move is a namespace move in progress.
type Move struct {
	Namespace tenancy.NamespaceID
	Record    *internalv1.NamespaceMoveRecord
}

// Name returns TENANT/NAMESPACE.
func (m *Move) Name() string { return m.Record.GetTenant() + "/" + m.Record.GetNamespace() }

// TimedOut reports whether the move or backup has exceeded its deadline, and should be aborted.
func (m *Move) TimedOut(now time.Time) bool {
	if m.Record.GetDeparture() == rules.DepartureCommitted { // the other cluster may be serving the namespace (D1)
		return false
	}
	timeout := moveTimeout
	if m.Record.GetToShardId() == 0 {
		timeout = rules.BackupIdle
	}
	return clustertime.TimedOut(rules.TimeOf(m.Record.GetUntilMs()), timeout, now)
}

// cannotMove rejects a move.
func cannotMove(why string) error {
	return rules.StateError("the namespace cannot be moved: "+why, "nothing was changed")
}

// BeginMove starts moving a namespace to another shard. Its errors include tenancy.ErrNamespaceNotFound.
func (c *MoveTable) BeginMove(ctx context.Context, tenant tenancy.TenantID, name string, to shards.ShardID, reason string) error {
	return c.beginMove(ctx, tenant, name, nil, to, reason)
}

// beginMove starts a move. If from is not nil, the namespace must still have that route.
func (c *MoveTable) beginMove(ctx context.Context, tenant tenancy.TenantID, name string, from *Route, to shards.ShardID, reason string) error {
	return store.RetryConflicts(ctx, func() error {
		r, err := c.store.RequireNamespace(ctx, tenant, name)
		if err != nil {
			return err
		}
		target, err := store.Read(ctx, c.store, store.ShardKey(to), &internalv1.ShardRecord{})
		if err != nil {
			return err
		}
		id := tenancy.NamespaceID(r.Message.GetId())
		present, err := c.store.ReadMove(ctx, id)
		switch {
		case err != nil:
			return err
		case from != nil && *from != RouteOf(r.Message):
			return cannotMove("it has just been moved or replaced")
		case !target.Exists():
			return cannotMove(fmt.Sprintf("there is no data shard %d", to))
		case target.Message.GetRemoval() != nil:
			return cannotMove(fmt.Sprintf("shard %d is being removed", to))
		case r.Message.GetShardId() == uint64(to):
			return cannotMove(fmt.Sprintf("it is already on shard %d", to))
		case present.Exists():
			return Occupied("the namespace cannot be moved", present.Message)
		case !c.allocator.AwaitVoters(ctx, to, target.Message):
			return cannotMove(fmt.Sprintf("shard %d does not have all its replicas yet", to))
		}
		var t store.Txn
		t.Expect(store.NamespaceKey(tenant, name), r.Revision)
		t.Expect(store.ShardKey(to), target.Revision)
		t.Replace(store.MoveKey(id), 0, &internalv1.NamespaceMoveRecord{
			Tenant: string(tenant), Namespace: name, FromShardId: r.Message.GetShardId(), ToShardId: uint64(to), Epoch: r.Message.GetEpoch(),
			State: rules.MoveCopying, SinceMs: c.clock.NowMS(),
			UntilMs: uint64(c.clock.Now().Add(moveTimeout).UnixMilli()), By: audit.ActorOf(ctx), Reason: reason,
		})
		return c.audit.CommitForTenant(ctx, &t, tenant, name, fmt.Sprintf("moving from shard %d to shard %d", r.Message.GetShardId(), to))
	})
}

// CancelMove aborts a move at an operator's request.
func (c *MoveTable) CancelMove(ctx context.Context, tenant tenancy.TenantID, name string) error {
	r, err := c.store.RequireNamespace(ctx, tenant, name)
	if err != nil {
		return err
	}
	id := tenancy.NamespaceID(r.Message.GetId())
	move, err := c.store.ReadMove(ctx, id)
	if err != nil {
		return err
	}
	owner, err := c.store.ReadTenant(ctx, tenant)
	if err != nil {
		return err
	}
	err = ErrMoveOver
	if move.Exists() {
		err = c.GiveMoveUp(ctx, &Move{Namespace: id, Record: move.Message}, "canceled by "+audit.ActorOf(ctx))
	}
	if errors.Is(err, ErrMoveOver) {
		return rules.StateError("the namespace is not moving, or has already moved", "nothing was changed")
	}
	if err != nil {
		return err
	}
	// The mover would do this too, but requests are blocked until it is done.
	if err := c.LetStay(ctx, &Move{Namespace: id, Record: move.Message}, CancelRowsMax); err != nil {
		c.log.Info("cleanup of a canceled move failed, will retry", "namespace_id", uint64(id), "err", err)
	}
	return c.audit.Commit(ctx, &store.Txn{}, rules.RefOf(tenant, owner.Message), name, fmt.Sprintf("move canceled; stays on shard %d", move.Message.GetFromShardId()))
}

// CancelRowsMax limits the rows that a shard processes in one cleanup step.
const CancelRowsMax = 2000

// LetStay makes the source shard serve a namespace again after its move was aborted.
func (c *MoveTable) LetStay(ctx context.Context, m *Move, rowsMax uint32) error {
	_, err := c.client.TakeSteps(ctx, StayAt(m), rowsMax, moveTimeout, internalv1.MoveStep_MOVE_STEP_STAY, internalv1.MoveStep_MOVE_STEP_SETTLE)
	return err
}

// StayAt returns the route for the first cleanup step of an aborted move.
func StayAt(m *Move) Route {
	return Route{Namespace: m.Namespace, Shard: shards.ShardID(m.Record.GetFromShardId()), Epoch: m.Record.GetEpoch() + AbortEpochs - 1}
}

// Moves lists the moves in progress.
func (c *MoveTable) Moves(ctx context.Context) ([]Move, error) {
	var list []Move
	_, err := store.ListAs(ctx, c.store, store.Span{Prefix: store.MovesPrefix}, func(name string, r store.Record[*internalv1.NamespaceMoveRecord]) error {
		id, err := strconv.ParseUint(name, 10, 64)
		if err != nil {
			return fmt.Errorf("invalid move key in the catalog: %w", err)
		}
		list = append(list, Move{Namespace: tenancy.NamespaceID(id), Record: r.Message})
		return nil
	})
	return list, err
}

// KeepMove saves a move's progress and deadline. It returns ErrMoveOver if the move is no longer copying.
func (c *MoveTable) KeepMove(ctx context.Context, m *Move) error {
	return store.ChangeOne(ctx, c.store, store.MoveKey(m.Namespace), func(r store.Record[*internalv1.NamespaceMoveRecord]) (bool, error) {
		present := r.Message
		if present.GetState() != rules.MoveCopying || present.GetEpoch() != m.Record.GetEpoch() ||
			present.GetDeparture() >= rules.DepartureCopying {
			return false, ErrMoveOver
		}
		present.KeysDone, present.Keys, present.UntilMs = m.Record.GetKeysDone(), m.Record.GetKeys(), m.Record.GetUntilMs()
		present.RowsDone = m.Record.GetRowsDone()
		return true, nil
	})
}

// PrepareMove reads the records that the cutover needs. Calling finish routes the namespace to the target shard.
func (c *MoveTable) PrepareMove(ctx context.Context, m *Move) (finish func(context.Context) error, err error) {
	arrive := func(r *internalv1.NamespaceRecord) {
		r.ShardId, r.Epoch = m.Record.GetToShardId(), m.Record.GetEpoch()+1
	}
	first, err := c.decideMove(ctx, m, MoveDone, arrive)
	if err != nil {
		return nil, err
	}
	return func(ctx context.Context) error {
		return store.RetryConflicts(ctx, func() error {
			decide := first
			if first = nil; decide == nil { // read again after a conflict
				if decide, err = c.decideMove(ctx, m, MoveDone, arrive); err != nil {
					return err
				}
			}
			return decide(ctx)
		})
	}, nil
}

// GiveMoveUp aborts a move. The namespace stays on the source shard.
func (c *MoveTable) GiveMoveUp(ctx context.Context, m *Move, reason string) error {
	return c.AbortMove(ctx, m, reason, 0)
}

// AbortMove is GiveMoveUp. If backup is not 0, the shard remembers that ID for incremental backups.
func (c *MoveTable) AbortMove(ctx context.Context, m *Move, reason string, backup uint64) error {
	if m.Record.GetToShardId() == 0 && m.Record.GetDeparture() < rules.DepartureCopying {
		c.stopTracking(ctx, m, backup)
	}
	m.Record.Reason = reason
	return store.RetryConflicts(ctx, func() error {
		decide, err := c.decideMove(ctx, m, MoveAborted, func(r *internalv1.NamespaceRecord) {
			r.Epoch = m.Record.GetEpoch() + AbortEpochs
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
func (c *MoveTable) stopTracking(ctx context.Context, m *Move, backup uint64) {
	ctx, cancel := context.WithTimeout(ctx, stopTrackingTime)
	defer cancel()
	at := StayAt(m)
	at.Epoch = m.Record.GetEpoch()
	if _, err := c.client.TakeMoveStep(ctx, at, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_STAY, Backup: backup}); err != nil {
		c.log.Debug("cannot end a backup on its shard, will retry", "namespace_id", uint64(m.Namespace), "err", err)
	}
}

// decideMove reads a move's records and returns a function that commits its outcome. The function can return
// ErrConflict.
func (c *MoveTable) decideMove(
	ctx context.Context, m *Move, state internalv1.NamespaceMoveState, edit func(*internalv1.NamespaceRecord),
) (decide func(context.Context) error, err error) {
	present, err := c.store.ReadMove(ctx, m.Namespace)
	if err != nil {
		return nil, err
	}
	if present.Message.GetState() == state && present.Message.GetEpoch() == m.Record.GetEpoch() { // the previous attempt's response was lost
		m.Record = present.Message
		return func(context.Context) error { return nil }, nil
	}
	if present.Message.GetState() != rules.MoveCopying || present.Message.GetEpoch() != m.Record.GetEpoch() {
		return nil, ErrMoveOver
	}
	if present.Message.GetDeparture() == rules.DepartureCommitted { // D1
		return nil, rules.ErrUnfinished
	}
	key := store.NamespaceKey(tenancy.TenantID(m.Record.GetTenant()), m.Record.GetNamespace())
	r, err := store.Read(ctx, c.store, key, &internalv1.NamespaceRecord{})
	if err != nil {
		return nil, err
	}
	if r.Message.GetId() != uint64(m.Namespace) {
		return nil, ErrMoveOver
	}
	var t store.Txn
	from := r.Message.GetShardId()
	edit(r.Message)
	if m.Record.GetFromShardId() != 0 && m.Record.GetToShardId() != 0 { // not a backup or a restore
		r.Message.MoveTimeMs = c.clock.NowMS()
	}
	t.Replace(key, r.Revision, r.Message)
	if r.Message.GetShardId() == from { // otherwise every backup would mark its namespace as changed
		t.Changed = nil
	}
	present.Message.State, present.Message.Reason = state, m.Record.GetReason()
	t.Replace(store.MoveKey(m.Namespace), present.Revision, present.Message)
	if to := r.Message.GetShardId(); to != from {
		if err := c.AdjustShardCounts(ctx, &t, map[shards.ShardID]int64{shards.ShardID(from): -1, shards.ShardID(to): 1}); err != nil {
			return nil, err
		}
	}
	return func(ctx context.Context) error {
		err := c.store.Commit(ctx, &t)
		if err == nil {
			m.Record = present.Message
		}
		return err
	}, nil
}

// ErrMoveOver means that another caller has completed or aborted the move.
var ErrMoveOver = errors.New("the move is over")

// AdjustShardCounts adds adjustments of the shards' namespace counts to t.
func (c *MoveTable) AdjustShardCounts(ctx context.Context, t *store.Txn, by map[shards.ShardID]int64) error {
	for id, more := range by {
		r, err := store.Read(ctx, c.store, store.ShardKey(id), &internalv1.ShardRecord{})
		if err != nil || !r.Exists() {
			return err
		}
		r.Message.Namespaces = uint64(max(int64(r.Message.GetNamespaces())+more, 0))
		t.Replace(store.ShardKey(id), r.Revision, r.Message)
	}
	return nil
}

// moveStepsMax is the number of moves in the placement history.
const moveStepsMax = 200

// EndMove deletes the record of a finished move, and adds its outcome to the placement history.
func (c *MoveTable) EndMove(ctx context.Context, m *Move, text string) error {
	return c.removeMove(ctx, m, func(t *store.Txn) error { return c.logMoveStep(ctx, t, "move", m.Record.GetFromShardId(), text) })
}

// removeMove deletes the record of a finished move, and lets the given function add to the transaction. If a move was aborted
// before feature level 12, the source may still be tracking changes, because a client's write could overtake STAY. The record is then
// replaced with one that repeats the cleanup.
func (c *MoveTable) removeMove(ctx context.Context, m *Move, also func(*store.Txn) error) error {
	return store.RetryConflicts(ctx, func() error {
		present, err := c.store.ReadMove(ctx, m.Namespace)
		if err != nil || !present.Exists() || present.Message.GetEpoch() != m.Record.GetEpoch() {
			return err
		}
		var cleanup *internalv1.NamespaceMoveRecord
		if r := present.Message; r.GetState() == MoveAborted {
			at := Route{Namespace: m.Namespace, Shard: shards.ShardID(r.GetFromShardId()), Epoch: r.GetEpoch() + AbortEpochs}
			if cleanup, err = c.CleanupFor(ctx, r.GetTenant(), r.GetNamespace(), at); err != nil {
				return err
			}
		}
		var t store.Txn
		if cleanup != nil {
			t.Replace(store.MoveKey(m.Namespace), present.Revision, cleanup)
		} else {
			t.RemoveAt(store.MoveKey(m.Namespace), present.Revision)
		}
		if err := also(&t); err != nil {
			return err
		}
		return c.store.Commit(ctx, &t)
	})
}

// logMoveStep adds an entry to the placement history, in the slot after that of the newest move.
func (c *MoveTable) logMoveStep(ctx context.Context, t *store.Txn, kind string, shard uint64, text string) error {
	var slot int
	var newest uint64
	_, err := store.ListAs(ctx, c.store, store.Span{Prefix: store.StepsPrefix + store.MoveStepMark}, func(name string, r store.Record[*internalv1.PlacementStepRecord]) (err error) {
		if r.Message.GetTimeMs() >= newest {
			newest = r.Message.GetTimeMs()
			slot, err = strconv.Atoi(name)
			slot = (slot + 1) % moveStepsMax
		}
		return err
	})
	t.Put(store.MoveStepKey(slot), &internalv1.PlacementStepRecord{TimeMs: c.clock.NowMS(), Kind: kind, Shard: shard, Text: text})
	return err
}

// endMove cancels any move of a namespace that is being deleted, and extends purge to both shards.
func (c *MoveTable) endMove(ctx context.Context, t *store.Txn, id tenancy.NamespaceID, purge *internalv1.PurgeRecord) error {
	move, err := c.store.ReadMove(ctx, id)
	if err == nil {
		EndKnownMove(t, id, move, purge)
	}
	return err
}

// EndKnownMove is MoveTable.endMove for a move record that was already read.
func EndKnownMove(t *store.Txn, id tenancy.NamespaceID, move store.Record[*internalv1.NamespaceMoveRecord], purge *internalv1.PurgeRecord) {
	t.Expect(store.MoveKey(id), move.Revision)
	if !move.Exists() {
		return
	}
	t.Remove(store.MoveKey(id))
	purge.Epoch = move.Message.GetEpoch() + AbortEpochs + 1 // above every epoch that the move can have used
	purge.CopyShardId = move.Message.GetToShardId()
	if purge.GetCopyShardId() == purge.GetShardId() {
		purge.CopyShardId = move.Message.GetFromShardId()
	}
}

// PurgeLater adds the purge of a namespace to t. The caller replaces the namespace's record.
func (c *MoveTable) PurgeLater(ctx context.Context, t *store.Txn, tenant tenancy.TenantRef, r *internalv1.NamespaceRecord) error {
	purge := PurgeOf(tenant, r)
	err := c.endMove(ctx, t, tenancy.NamespaceID(r.GetId()), purge)
	t.Put(store.PurgeKey(tenancy.NamespaceID(r.GetId())), purge)
	return err
}

// SettleMove runs the final steps of a move, so that the caller can start another operation immediately. After
// settleTime, it leaves the remaining work to the mover.
func (c *MoveTable) SettleMove(ctx context.Context, m *Move, at Route, kinds ...internalv1.MoveStep) error {
	if done, err := c.client.TakeSteps(ctx, at, CancelRowsMax, settleTime, kinds...); err != nil || !done {
		return err
	}
	return c.removeMove(ctx, m, func(*store.Txn) error { return nil })
}

// Occupied rejects an operation because a move, backup or restore is using the namespace.
func Occupied(cannot string, present *internalv1.NamespaceMoveRecord) error {
	why, advice := fmt.Sprintf("it is moving to shard %d", present.GetToShardId()), "try again when `flotilla placement operations` no longer lists it"
	switch {
	case present.GetDeparture() >= rules.DepartureCopying:
		why = "it is moving to another cluster"
	case present.GetToShardId() == 0 && present.GetState() == rules.MoveCopying:
		why, advice = "it is being backed up by "+present.GetBy(), "wait for the backup, or cancel it with `flotilla placement cancel-move`"
	case present.GetToShardId() == 0:
		why = "a backup of it is being ended"
	case present.GetFromShardId() == 0:
		why = "it was restored a moment ago"
	}
	return &refusal.Error{
		Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition,
		Message: cannot + ": " + why, Advice: "nothing was changed, " + advice, Metadata: refusal.Metadata{"occupied": why},
	}
}

// settleTime limits how long a call spends on cleanup before leaving it to the mover.
const settleTime = 2 * time.Second
