package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/internal/clock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// Transfers moves namespaces to and from other clusters.
type Transfers struct {
	store      *store.Store
	clock      *clock.Clock
	audit      *audit.Writer
	allocator  *cluster.Allocator
	client     *namespaces.ShardClient
	moves      *namespaces.MoveTable
	namespaces *namespaces.Table
	restores   *Restorer
}

// NewTransfers creates the Transfers from the parts of the catalog that it uses.
func NewTransfers(
	st *store.Store, clk *clock.Clock, auditor *audit.Writer, allocator *cluster.Allocator, client *namespaces.ShardClient,
	moves *namespaces.MoveTable, names *namespaces.Table, restores *Restorer,
) *Transfers {
	return &Transfers{
		store: st, clock: clk, audit: auditor, allocator: allocator, client: client, moves: moves, namespaces: names,
		restores: restores,
	}
}

// A move between clusters uses the steps of a move between shards, with a backup record in the source and a
// restore record in the target. The clusters never communicate. The client (ops/data/backup/move.go) makes these calls:
//
//	target  Expect           reserves the name and issues a ticket (transfer_arrival.go)
//	source  BeginDeparture   starts tracking changes; ReadDeparture returns the data
//	        PauseDeparture   blocks requests; ReadDeparture returns the remaining data
//	        CommitDeparture  records the ticket and redirects clients
//	target  Arrive           redeems the ticket and serves the namespace
//	source  EndDeparture     removes the data but keeps the name
//
// D1: at most one cluster serves the namespace. Before the commit, the target does not serve it, and the source
// aborts an abandoned move. After the commit, the source resumes only if the target has voided the ticket, which
// must be unused.
//
// D2: the source keeps the data until the target has it, so an interrupted move can be finished by copying again.

// pauseTime is how long requests can be blocked before the move is aborted.
const pauseTime = 10 * time.Second

var errDepartureOver = rules.StateError("the move was aborted or undone", "run `flotilla namespace move` again")

// departing has the records of a namespace and its move, if any.
type departing struct {
	tenant    tenancy.TenantID
	name      string
	namespace store.Record[*internalv1.NamespaceRecord]
	move      store.Record[*internalv1.NamespaceMoveRecord]
}

func (c *Transfers) departing(ctx context.Context, tenant tenancy.TenantID, name string) (d departing, err error) {
	d.tenant, d.name = tenant, name
	d.namespace, err = c.store.RequireNamespace(ctx, tenant, name)
	if err == nil {
		d.move, err = c.store.ReadMove(ctx, d.id())
	}
	return d, err
}

func (d *departing) id() tenancy.NamespaceID { return tenancy.NamespaceID(d.namespace.Message.GetId()) }

// stage returns the stage of the move. It is unspecified if there is no move or it was aborted.
func (d *departing) stage() internalv1.DepartureStage {
	if d.move.Message.GetState() != rules.MoveCopying {
		return internalv1.DepartureStage_DEPARTURE_STAGE_UNSPECIFIED
	}
	return d.move.Message.GetDeparture()
}

// backup returns the ID of the move.
func (d *departing) backup() Backup {
	return Backup{namespace: d.id(), epoch: d.move.Message.GetEpoch(), since: d.move.Message.GetSinceMs()}
}

// at returns the source route, with the move's initial epoch increased by more.
func (d *departing) at(more uint64) namespaces.Route {
	return namespaces.Route{Namespace: d.id(), Shard: shards.ShardID(d.move.Message.GetFromShardId()), Epoch: d.move.Message.GetEpoch() + more}
}

// departure reads the records of a running move.
func (c *Transfers) departure(ctx context.Context, tenant tenancy.TenantID, name string, b Backup) (departing, error) {
	d, err := c.departing(ctx, tenant, name)
	if err == nil && (d.stage() < rules.DepartureCopying || d.backup() != b) {
		err = errDepartureOver
	}
	return d, err
}

// writeDeparture commits both records, with an audit log entry unless detail is empty.
func (c *Transfers) writeDeparture(ctx context.Context, d *departing, detail string) error {
	var t store.Txn
	t.Replace(store.NamespaceKey(d.tenant, d.name), d.namespace.Revision, d.namespace.Message)
	t.Replace(store.MoveKey(d.id()), d.move.Revision, d.move.Message)
	if detail == "" {
		return c.store.Commit(ctx, &t)
	}
	return c.audit.CommitForTenant(ctx, &t, d.tenant, d.name, detail)
}

// BeginDeparture starts moving a namespace to another cluster, and returns the feature level that the target
// needs. It resumes an earlier move that is committed, and aborts one that is not.
func (c *Transfers) BeginDeparture(ctx context.Context, tenant tenancy.TenantID, name string) (b Backup, level uint32, err error) {
	cluster, err := c.store.Cluster(ctx)
	if err != nil {
		return b, 0, err
	}
	var d departing
	err = store.RetryConflicts(ctx, func() (err error) {
		if d, err = c.departing(ctx, tenant, name); err != nil || d.stage() == rules.DepartureCommitted {
			return err
		}
		if err := cmp.Or(namespaces.CheckHere(d.namespace.Message), namespaces.CheckNotLost(d.namespace.Message)); err != nil {
			return err
		}
		if d.stage() >= rules.DepartureCopying {
			if err := c.abort(ctx, &d); err != nil {
				return err
			}
			return store.ErrConflict // retry with the new epoch
		}
		if d.move.Exists() {
			return namespaces.Occupied("the namespace cannot be moved", d.move.Message)
		}
		d.move.Message = &internalv1.NamespaceMoveRecord{
			Tenant: string(tenant), Namespace: name, FromShardId: d.namespace.Message.GetShardId(), Epoch: d.namespace.Message.GetEpoch(),
			State: rules.MoveCopying, SinceMs: c.clock.NowMS(),
			UntilMs: idleDeadline(c.clock.Now()), By: audit.ActorOf(ctx), Reason: "it is moving to another cluster", Departure: rules.DepartureCopying,
		}
		return c.writeDeparture(ctx, &d, "copying to another cluster")
	})
	if err == nil && d.stage() == rules.DepartureCopying {
		_, err = c.client.TakeMoveStep(ctx, d.at(0), &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW})
	}
	return d.backup(), cluster.GetLevel(), err
}

// ReadDeparture reads the part that starts at from, which is nil for the first part. After the pause, the last
// part includes the state.
func (c *Transfers) ReadDeparture(
	ctx context.Context, tenant tenancy.TenantID, name string, b Backup, from []byte, bytesMax uint32,
) (*internalv1.ExportNamespaceResponse, error) {
	d, err := c.departure(ctx, tenant, name, b)
	if err != nil {
		return nil, err
	}
	at := d.at(0)
	if d.stage() >= rules.DeparturePaused {
		at = d.at(1)
	}
	part, err := c.client.Export(ctx, at, &internalv1.ExportNamespace{From: from, BytesMax: bytesMax, Epoch: at.Epoch})
	if _, over := errors.AsType[*machine.WrongEpochError](err); over {
		return nil, errDepartureOver
	}
	move, until := d.move.Message, idleDeadline(c.clock.Now())
	if err != nil || d.stage() != rules.DepartureCopying || move.GetUntilMs()+uint64(rules.BackupIdle.Milliseconds())/4 >= until {
		return part, err
	}
	move.UntilMs, move.KeysDone, move.Keys = until, part.GetKeysDone(), part.GetKeys()
	if err := c.writeDeparture(ctx, &d, ""); !errors.Is(err, store.ErrConflict) { // after a conflict, the next read retries
		return part, err
	}
	return part, nil
}

// PauseDeparture blocks requests to the namespace, so that it stops changing.
func (c *Transfers) PauseDeparture(ctx context.Context, tenant tenancy.TenantID, name string, b Backup) error {
	return store.RetryConflicts(ctx, func() error {
		d, err := c.departure(ctx, tenant, name, b)
		if err != nil {
			return err
		}
		if d.stage() == rules.DepartureCopying {
			d.move.Message.Departure, d.move.Message.UntilMs = rules.DeparturePaused, uint64(c.clock.Now().Add(pauseTime).UnixMilli())
			if err := c.writeDeparture(ctx, &d, ""); err != nil {
				return err
			}
		}
		return c.leave(ctx, &d)
	})
}

func (c *Transfers) leave(ctx context.Context, d *departing) error {
	_, err := c.client.TakeMoveStep(ctx, d.at(1), &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_LEAVE})
	if _, over := errors.AsType[*machine.WrongEpochError](err); over {
		return errDepartureOver
	}
	return err
}

// CommitDeparture hands a paused namespace over to the cluster that issued the ticket.
func (c *Transfers) CommitDeparture(ctx context.Context, tenant tenancy.TenantID, name string, b Backup, to *internalv1.NamespaceElsewhere) error {
	return store.RetryConflicts(ctx, func() error {
		d, err := c.departure(ctx, tenant, name, b)
		switch {
		case err != nil:
			return err
		case d.stage() == rules.DepartureCopying:
			return rules.StateError("the namespace is not paused", "nothing was changed")
		case d.stage() == rules.DepartureCommitted && d.namespace.Message.GetElsewhere().GetDepartureTicket() != to.GetDepartureTicket():
			return rules.ErrUnfinished
		case d.stage() == rules.DepartureCommitted:
			return nil
		}
		if err := c.leave(ctx, &d); err != nil { // D1 must not depend on the client's earlier calls
			return err
		}
		d.namespace.Message.Elsewhere = to
		d.move.Message.Departure, d.move.Message.UntilMs = rules.DepartureCommitted, math.MaxInt64
		return c.writeDeparture(ctx, &d, "moving to "+to.GetAddress())
	})
}

// EndDeparture removes a namespace's data after the target has redeemed the ticket. The name stays, to redirect
// clients.
func (c *Transfers) EndDeparture(ctx context.Context, tenant tenancy.TenantID, name, ticket string) error {
	c.allocator.Mu.Lock()
	defer c.allocator.Mu.Unlock()
	return store.RetryConflicts(ctx, func() error {
		d, err := c.departing(ctx, tenant, name)
		away := d.namespace.Message.GetElsewhere()
		switch {
		case err != nil, away != nil && away.GetDepartureTicket() == "":
			return err
		case away == nil, away.GetDepartureTicket() != ticket:
			return errDepartureOver
		}
		owner, err := c.store.RequireTenant(ctx, tenant)
		if err != nil {
			return err
		}
		clusterRecord, err := c.store.ReadCluster(ctx)
		if err != nil {
			return err
		}
		var t store.Txn
		if err := c.moves.PurgeLater(ctx, &t, rules.RefOf(tenant, owner.Message), d.namespace.Message); err != nil {
			return err
		}
		cluster.BeginAbove(clusterRecord.Message, d.namespace.Message, c.clock.Now())
		rules.SetProtection(owner.Message, d.namespace.Message, false) // it has moved with the data
		t.Replace(store.TenantKey(tenant), owner.Revision, owner.Message)
		away.DepartureTicket = ""
		t.Replace(store.NamespaceKey(tenant, name), d.namespace.Revision, &internalv1.NamespaceRecord{
			Id: cluster.NextNumber(clusterRecord.Message, c.clock.Now()), ShardId: d.namespace.Message.GetShardId(), Epoch: 1,
			CreateTimeMs: c.clock.NowMS(), Elsewhere: away,
			ArrivalTicket: d.namespace.Message.GetArrivalTicket(), // the previous cluster may not have finished its move
		})
		t.Replace(store.ClusterKey, clusterRecord.Revision, clusterRecord.Message)
		return c.audit.Commit(ctx, &t, rules.RefOf(tenant, owner.Message), name, fmt.Sprintf("moved to %s; removing its local data", away.GetAddress()))
	})
}

// UndoDeparture resumes serving a namespace in this cluster. For a committed move, voided must be the ticket that
// the target has voided (D1). If only is set, other moves are ignored.
func (c *Transfers) UndoDeparture(ctx context.Context, tenant tenancy.TenantID, name string, only *Backup, voided string) error {
	return store.RetryConflicts(ctx, func() error {
		d, err := c.departing(ctx, tenant, name)
		switch {
		case err != nil, only != nil && d.backup() != *only:
			return err
		case d.stage() < rules.DepartureCopying:
			return namespaces.CheckHere(d.namespace.Message)
		case d.stage() == rules.DepartureCommitted && d.namespace.Message.GetElsewhere().GetDepartureTicket() != voided:
			return rules.ErrUnfinished
		}
		return c.abort(ctx, &d)
	})
}

// abort cancels a move. If it is interrupted, the mover applies the remaining steps.
func (c *Transfers) abort(ctx context.Context, d *departing) error {
	d.namespace.Message.Elsewhere, d.namespace.Message.Epoch = nil, d.move.Message.GetEpoch()+namespaces.AbortEpochs
	d.move.Message.State = namespaces.MoveAborted
	if err := c.writeDeparture(ctx, d, "move canceled; stays in this cluster"); err != nil {
		return err
	}
	m := &namespaces.Move{Namespace: d.id(), Record: d.move.Message}
	return c.moves.SettleMove(ctx, m, namespaces.StayAt(m), internalv1.MoveStep_MOVE_STEP_STAY, internalv1.MoveStep_MOVE_STEP_SETTLE)
}
