package namespaces

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// After a loss of quorum, each surviving replica may have stopped at a different time. The catalog, the source and the target of a
// move can then disagree in ways that the mover never sees otherwise, and it could drop the only copy of a namespace. A recovery
// therefore routes such a namespace to its newest complete copy, with a move record that leaves only the cleanup to the mover.
// If there is no complete copy, it marks the namespace as lost.

// epochsSkipped covers the log entries that another surviving node applies only after it has reported its copies.
const epochsSkipped = 1000

// reasonRecovered is stored in the move records that a recovery writes.
const reasonRecovered = "the cluster was recovered"

// ByRecovery reports whether a recovery has recorded the move in order to repair a route.
func (m *Move) ByRecovery() bool { return m.Record.GetReason() == reasonRecovered }

// Copies lists the state of each namespace on each recovered shard.
type Copies map[shards.ShardID]map[tenancy.NamespaceID]machine.NamespaceCopy

// A MissedMove is a namespace whose newest data is not on the shard that the catalog names.
type MissedMove struct {
	// Namespace is TENANT/NAMESPACE.
	Namespace string `json:"namespace"`
	// Shard has the copy from which the namespace continues, unless the namespace is lost.
	Shard shards.ShardID `json:"shard,omitempty"`
	Lost  bool           `json:"lost,omitempty"`
	// Uncertain is set if the outcome depends on log entries that another node has yet to apply.
	Uncertain bool `json:"uncertain,omitempty"`
	// RewindUndone is set if the namespace continues from the data that it had before its last rewind.
	RewindUndone bool `json:"rewind_undone,omitempty"`
}

// CheckNotLost rejects the use of a namespace that a recovery has marked as lost. It must not appear to be empty.
func CheckNotLost(r *internalv1.NamespaceRecord) error {
	if !r.GetLost() {
		return nil
	}
	err := rules.StateError("the namespace was lost when the cluster was recovered", "ask an operator to restore it from a backup, or delete it")
	err.Metadata = refusal.Metadata{"lost": "true"}
	return err
}

// routeRepair is the plan for a namespace on which the catalog and the shards disagree.
type routeRepair struct {
	MissedMove
	namespace store.Record[*internalv1.NamespaceRecord]
	kept      machine.NamespaceCopy
	// other is a shard with a copy that is no longer needed, or 0. otherHasData is false if its deletion has already begun.
	other        shards.ShardID
	otherHasData bool
	// epoch is the highest epoch that is known to be in use.
	epoch uint64
	// original is the ID that the namespace had before the rewind, if that is undone.
	original tenancy.NamespaceID
}

// RepairRoutes makes the catalog agree with the shards during a recovery, and returns the namespaces that are lost, change their
// shard, or had already left it. A namespace is never marked as lost if its shard is not listed, or if it may still arrive on one
// of the pending shards, which have unapplied log entries. Unless it is a dry run, call PassOver first.
func (c *MoveTable) RepairRoutes(ctx context.Context, held Copies, pending []shards.ShardID, dryRun bool) (missed []MissedMove, err error) {
	moves, err := c.Moves(ctx)
	if err != nil {
		return nil, err
	}
	moving := make(map[uint64]bool, len(moves))
	for _, m := range moves {
		moving[uint64(m.Namespace)] = true
	}
	var repairs []routeRepair
	order := slices.Sorted(maps.Keys(held))
	_, err = store.ListAs(ctx, c.store, store.Span{Prefix: store.NamespacesPrefix}, func(name string, r store.Record[*internalv1.NamespaceRecord]) error {
		at := RouteOf(r.Message)
		if r.Message.GetLost() { // an interrupted recovery may not have reported it
			missed = append(missed, MissedMove{Namespace: name, Lost: true})
			return nil
		}
		plan := held.plan(order, name, r)
		if plan.Lost && held[at.Shard] == nil || !plan.isNeeded(moving[r.Message.GetId()]) {
			return nil
		}
		if plan.Lost && r.Message.GetRewind() != nil {
			if err := c.planOriginal(ctx, held, order, &plan); err != nil {
				return err
			}
		}
		plan.Uncertain = slices.Contains(pending, cmp.Or(plan.Shard, at.Shard)) || plan.Lost && plan.otherHasData && slices.Contains(pending, plan.other)
		if !plan.Lost || !plan.Uncertain {
			repairs = append(repairs, plan)
		}
		if plan.RewindUndone || plan.Shard != at.Shard || plan.kept.Stage == internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_LEFT {
			missed = append(missed, plan.MissedMove)
		}
		return nil
	})
	for i := 0; i < len(repairs) && err == nil && !dryRun; i++ {
		if repairs[i].Lost {
			err = c.markLost(ctx, &repairs[i])
		} else {
			err = c.reroute(ctx, &repairs[i])
		}
	}
	return missed, err
}

// SurplusCopies returns the copies of rerouted and deleted namespaces that nothing would clean up, because a move record or a purge
// record names only two shards. It maps each copy to an epoch for DropMoved. Call it after RepairRoutes.
func (c *MoveTable) SurplusCopies(ctx context.Context, held Copies) (map[shards.ShardID]map[tenancy.NamespaceID]uint64, error) {
	surplus := make(map[shards.ShardID]map[tenancy.NamespaceID]uint64)
	add := func(id tenancy.NamespaceID, epoch uint64, named ...uint64) {
		for shard, copies := range held {
			if has := copies[id]; has.Epoch == 0 || has.Epoch > epoch || slices.Contains(named, uint64(shard)) {
				continue
			}
			if surplus[shard] == nil {
				surplus[shard] = make(map[tenancy.NamespaceID]uint64)
			}
			surplus[shard][id] = epoch
		}
	}
	moves, err := c.Moves(ctx)
	if err != nil {
		return nil, err
	}
	for _, m := range moves {
		if m.ByRecovery() {
			add(m.Namespace, m.Record.GetEpoch(), m.Record.GetFromShardId(), m.Record.GetToShardId())
		}
	}
	_, err = store.ListAs(ctx, c.store, store.Span{Prefix: store.PurgesPrefix}, func(number string, purge store.Record[*internalv1.PurgeRecord]) error {
		id, err := strconv.ParseUint(number, 10, 64)
		if p := purge.Message; err == nil && p.GetRestoreUntilMs() == 0 {
			add(tenancy.NamespaceID(id), p.GetEpoch(), p.GetShardId(), p.GetCopyShardId())
		}
		return err
	})
	return surplus, err
}

func (h Copies) plan(order []shards.ShardID, name string, r store.Record[*internalv1.NamespaceRecord]) routeRepair {
	at := RouteOf(r.Message)
	p := routeRepair{Namespace: name, namespace: r}
	for _, shard := range order {
		has := h[shard][at.Namespace]
		if p.epoch = max(p.epoch, at.Epoch, has.Epoch); has.Complete() && has.NewerThan(p.kept) {
			p.Shard, p.kept = shard, has
		}
	}
	p.Lost = p.Shard == 0
	for _, shard := range order {
		has := h[shard][at.Namespace]
		if has.Epoch > 0 && shard != cmp.Or(p.Shard, at.Shard) && (p.other == 0 || !has.Dropped) {
			p.other, p.otherHasData = shard, !has.Dropped
		}
	}
	return p
}

// planOriginal changes the plan for a lost rewound copy if the namespace that it replaced has not been purged yet.
func (c *MoveTable) planOriginal(ctx context.Context, held Copies, order []shards.ShardID, p *routeRepair) error {
	tenant, _, _ := strings.Cut(p.Namespace, "/")
	owner, err := c.store.RequireTenant(ctx, tenancy.TenantID(tenant))
	if err != nil {
		return err
	}
	_, err = store.ListAs(ctx, c.store, store.Span{Prefix: store.PurgesPrefix}, func(number string, purge store.Record[*internalv1.PurgeRecord]) error {
		id, err := strconv.ParseUint(number, 10, 64)
		if err != nil || id < uint64(p.original) || purge.Message.GetTenant() != tenant || purge.Message.GetTenantNumber() != owner.Message.GetNumber() {
			return err
		}
		index, err := store.Read(ctx, c.store, store.NumberKey(tenancy.NamespaceID(id)), &internalv1.IndexRecord{})
		if err != nil || index.Message.GetName() != p.Namespace {
			return err
		}
		former := &internalv1.NamespaceRecord{Id: id, ShardId: purge.Message.GetShardId(), Epoch: purge.Message.GetEpoch()}
		if found := held.plan(order, p.Namespace, store.Record[*internalv1.NamespaceRecord]{Message: former}); !found.Lost {
			found.namespace, found.original, found.RewindUndone = p.namespace, tenancy.NamespaceID(id), true
			*p = found
		}
		return nil
	})
	return err
}

func (p *routeRepair) isNeeded(hasMoveRecord bool) bool {
	r := p.namespace.Message
	switch {
	case r.GetElsewhere() != nil: // the other cluster may be serving it (D1)
		return false
	case p.Lost: // a shard has no state for a namespace that was never written
		return p.epoch > store.FirstEpoch || r.GetRestored()
	default:
		return hasMoveRecord || p.otherHasData || uint64(p.Shard) != r.GetShardId() || p.kept != machine.NamespaceCopy{Epoch: r.GetEpoch()}
	}
}

// reroute records a move that has ended on the shard with the kept copy.
func (c *MoveTable) reroute(ctx context.Context, p *routeRepair) error {
	r, before := p.namespace.Message, RouteOf(p.namespace.Message)
	move := &internalv1.NamespaceMoveRecord{
		FromShardId: uint64(p.Shard), ToShardId: uint64(p.other), Epoch: p.epoch + epochsSkipped, State: MoveAborted,
		SinceMs: c.clock.NowMS(), By: audit.ActorOf(ctx), Reason: reasonRecovered,
	}
	move.Tenant, move.Namespace, _ = strings.Cut(p.Namespace, "/")
	r.ShardId, r.Epoch = uint64(p.Shard), move.GetEpoch()+AbortEpochs
	if p.kept.Stage == internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_ARRIVED { // the only stage that rejects STAY
		move.FromShardId, move.ToShardId, move.State, r.Epoch = uint64(p.other), uint64(p.Shard), MoveDone, move.GetEpoch()+1
	}
	var t store.Txn
	if p.RewindUndone { // the incomplete copy is purged instead of the original, and has no usage to bill
		t.Remove(store.PurgeKey(p.original))
		t.Remove(store.MoveKey(before.Namespace))
		t.Put(store.PurgeKey(before.Namespace), &internalv1.PurgeRecord{ShardId: uint64(before.Shard), Epoch: before.Epoch + epochsSkipped})
		r.Id, r.Rewind = uint64(p.original), nil
	}
	t.Replace(store.NamespacesPrefix+p.Namespace, p.namespace.Revision, r)
	t.Put(store.MoveKey(RouteOf(r).Namespace), move)
	if p.Shard != before.Shard {
		if err := c.AdjustShardCounts(ctx, &t, map[shards.ShardID]int64{before.Shard: -1, p.Shard: 1}); err != nil {
			return err
		}
	}
	return c.store.Commit(ctx, &t)
}

// markLost gives the name to an empty namespace that rejects requests, which a restore can replace. Partial copies are purged.
func (c *MoveTable) markLost(ctx context.Context, p *routeRepair) error {
	r, id := p.namespace.Message, RouteOf(p.namespace.Message).Namespace
	tenant, name, _ := strings.Cut(p.Namespace, "/")
	owner, err := c.store.RequireTenant(ctx, tenancy.TenantID(tenant))
	if err != nil {
		return err
	}
	clusterRecord, err := c.store.ReadCluster(ctx)
	if err != nil {
		return err
	}
	ref := rules.RefOf(tenancy.TenantID(tenant), owner.Message)
	purge := PurgeOf(ref, r)
	purge.Epoch, purge.CopyShardId = p.epoch+epochsSkipped, uint64(p.other)
	cluster.BeginAbove(clusterRecord.Message, r, c.clock.Now())

	var t store.Txn
	t.Remove(store.MoveKey(id))
	t.Put(store.PurgeKey(id), purge)
	t.Replace(store.NamespacesPrefix+p.Namespace, p.namespace.Revision, &internalv1.NamespaceRecord{
		Id: cluster.NextNumber(clusterRecord.Message, c.clock.Now()), ShardId: r.GetShardId(), Epoch: store.FirstEpoch, CreateTimeMs: c.clock.NowMS(), Lost: true,
		DeletionProtection: r.GetDeletionProtection(), ArrivalTicket: r.GetArrivalTicket(),
	})
	t.Replace(store.ClusterKey, clusterRecord.Revision, clusterRecord.Message)
	return c.audit.Commit(ctx, &t, ref, name, "lost: no surviving replica has its data")
}
