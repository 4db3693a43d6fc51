package catalog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// transferCatalog moves namespaces to and from other clusters.
type transferCatalog struct {
	*common
	allocator  *allocator
	client     *shardClient
	moves      *moveCatalog
	namespaces *namespaceCatalog
	restores   *restoreCatalog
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

const (
	departureCopying   = internalv1.DepartureStage_DEPARTURE_STAGE_COPYING
	departurePaused    = internalv1.DepartureStage_DEPARTURE_STAGE_PAUSED
	departureCommitted = internalv1.DepartureStage_DEPARTURE_STAGE_COMMITTED
)

// ElsewhereError rejects a request for a namespace that another cluster serves. Nothing was applied.
type ElsewhereError struct {
	// Address identifies the other cluster.
	Address string
}

func (e *ElsewhereError) Error() string { return "the namespace is served by " + e.Address }

// ClientError returns the error that clients see.
func (e *ElsewhereError) ClientError() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition,
		Advice: "nothing was applied, send the request there", Metadata: refusal.Metadata{"elsewhere": e.Address},
	}
}

var (
	errDepartureOver = stateError("the move was aborted or undone", "run `flotilla namespace move` again")
	errUnfinished    = stateError("a move of the namespace to another cluster is not finished", "run `flotilla namespace move` again, or with --undo")
)

// checkHere returns an *ElsewhereError if another cluster serves the namespace.
func checkHere(r *internalv1.NamespaceRecord) error {
	if away := r.GetElsewhere(); away != nil {
		return &ElsewhereError{Address: away.GetAddress()}
	}
	return nil
}

// checkHandedOver returns an error if a namespace is marked as moved, but its only copy may still be here (D2).
func checkHandedOver(r *internalv1.NamespaceRecord) error {
	if r.GetElsewhere().GetDepartureTicket() != "" {
		return errUnfinished
	}
	return nil
}

// holdsData reports whether this cluster's backups are responsible for a namespace. They are until its move has finished (D2).
func holdsData(r *internalv1.NamespaceRecord) bool {
	return r.GetElsewhere() == nil || checkHandedOver(r) != nil
}

// departing has the records of a namespace and its move, if any.
type departing struct {
	tenant    tenancy.TenantID
	name      string
	namespace store.Record[*internalv1.NamespaceRecord]
	move      store.Record[*internalv1.NamespaceMoveRecord]
}

func (c *transferCatalog) departing(ctx context.Context, tenant tenancy.TenantID, name string) (d departing, err error) {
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
	if d.move.Message.GetState() != moveCopying {
		return internalv1.DepartureStage_DEPARTURE_STAGE_UNSPECIFIED
	}
	return d.move.Message.GetDeparture()
}

// backup returns the ID of the move.
func (d *departing) backup() Backup {
	return Backup{namespace: d.id(), epoch: d.move.Message.GetEpoch(), since: d.move.Message.GetSinceMs()}
}

// at returns the source route, with the move's initial epoch increased by more.
func (d *departing) at(more uint64) Route {
	return Route{Namespace: d.id(), Shard: shards.ShardID(d.move.Message.GetFromShardId()), Epoch: d.move.Message.GetEpoch() + more}
}

// departure reads the records of a running move.
func (c *transferCatalog) departure(ctx context.Context, tenant tenancy.TenantID, name string, b Backup) (departing, error) {
	d, err := c.departing(ctx, tenant, name)
	if err == nil && (d.stage() < departureCopying || d.backup() != b) {
		err = errDepartureOver
	}
	return d, err
}

// writeDeparture commits both records, with an audit log entry unless detail is empty.
func (c *transferCatalog) writeDeparture(ctx context.Context, d *departing, detail string) error {
	var t store.Txn
	t.Replace(store.NamespaceKey(d.tenant, d.name), d.namespace.Revision, d.namespace.Message)
	t.Replace(store.MoveKey(d.id()), d.move.Revision, d.move.Message)
	if detail == "" {
		return c.store.Commit(ctx, &t)
	}
	return c.commitForTenant(ctx, &t, d.tenant, d.name, detail)
}

// BeginDeparture starts moving a namespace to another cluster, and returns the feature level that the target
// needs. It resumes an earlier move that is committed, and aborts one that is not.
func (c *transferCatalog) BeginDeparture(ctx context.Context, tenant tenancy.TenantID, name string) (b Backup, level uint32, err error) {
	cluster, err := c.readCluster(ctx)
	if err != nil {
		return b, 0, err
	}
	var d departing
	err = store.RetryConflicts(ctx, func() (err error) {
		if d, err = c.departing(ctx, tenant, name); err != nil || d.stage() == departureCommitted {
			return err
		}
		if err := cmp.Or(checkHere(d.namespace.Message), checkNotLost(d.namespace.Message)); err != nil {
			return err
		}
		if d.stage() >= departureCopying {
			if err := c.abort(ctx, &d); err != nil {
				return err
			}
			return ErrConflict // retry with the new epoch
		}
		if d.move.Exists() {
			return occupied("the namespace cannot be moved", d.move.Message)
		}
		d.move.Message = &internalv1.NamespaceMoveRecord{
			Tenant: string(tenant), Namespace: name, FromShardId: d.namespace.Message.GetShardId(), Epoch: d.namespace.Message.GetEpoch(),
			State: moveCopying, SinceMs: c.nowMS(),
			UntilMs: idleDeadline(c.now()), By: ActorOf(ctx), Reason: "it is moving to another cluster", Departure: departureCopying,
		}
		return c.writeDeparture(ctx, &d, "copying to another cluster")
	})
	if err == nil && d.stage() == departureCopying {
		_, err = c.client.TakeMoveStep(ctx, d.at(0), &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW})
	}
	return d.backup(), cluster.GetLevel(), err
}

// ReadDeparture reads the part that starts at from, which is nil for the first part. After the pause, the last
// part includes the state.
func (c *transferCatalog) ReadDeparture(
	ctx context.Context, tenant tenancy.TenantID, name string, b Backup, from []byte, bytesMax uint32,
) (*internalv1.ExportNamespaceResponse, error) {
	d, err := c.departure(ctx, tenant, name, b)
	if err != nil {
		return nil, err
	}
	at := d.at(0)
	if d.stage() >= departurePaused {
		at = d.at(1)
	}
	part, err := c.client.Export(ctx, at, &internalv1.ExportNamespace{From: from, BytesMax: bytesMax, Epoch: at.Epoch})
	if _, over := errors.AsType[*machine.WrongEpochError](err); over {
		return nil, errDepartureOver
	}
	move, until := d.move.Message, idleDeadline(c.now())
	if err != nil || d.stage() != departureCopying || move.GetUntilMs()+uint64(backupIdle.Milliseconds())/4 >= until {
		return part, err
	}
	move.UntilMs, move.KeysDone, move.Keys = until, part.GetKeysDone(), part.GetKeys()
	if err := c.writeDeparture(ctx, &d, ""); !errors.Is(err, ErrConflict) { // after a conflict, the next read retries
		return part, err
	}
	return part, nil
}

// PauseDeparture blocks requests to the namespace, so that it stops changing.
func (c *transferCatalog) PauseDeparture(ctx context.Context, tenant tenancy.TenantID, name string, b Backup) error {
	return store.RetryConflicts(ctx, func() error {
		d, err := c.departure(ctx, tenant, name, b)
		if err != nil {
			return err
		}
		if d.stage() == departureCopying {
			d.move.Message.Departure, d.move.Message.UntilMs = departurePaused, uint64(c.now().Add(pauseTime).UnixMilli())
			if err := c.writeDeparture(ctx, &d, ""); err != nil {
				return err
			}
		}
		return c.leave(ctx, &d)
	})
}

func (c *transferCatalog) leave(ctx context.Context, d *departing) error {
	_, err := c.client.TakeMoveStep(ctx, d.at(1), &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_LEAVE})
	if _, over := errors.AsType[*machine.WrongEpochError](err); over {
		return errDepartureOver
	}
	return err
}

// CommitDeparture hands a paused namespace over to the cluster that issued the ticket.
func (c *transferCatalog) CommitDeparture(ctx context.Context, tenant tenancy.TenantID, name string, b Backup, to *internalv1.NamespaceElsewhere) error {
	return store.RetryConflicts(ctx, func() error {
		d, err := c.departure(ctx, tenant, name, b)
		switch {
		case err != nil:
			return err
		case d.stage() == departureCopying:
			return stateError("the namespace is not paused", "nothing was changed")
		case d.stage() == departureCommitted && d.namespace.Message.GetElsewhere().GetDepartureTicket() != to.GetDepartureTicket():
			return errUnfinished
		case d.stage() == departureCommitted:
			return nil
		}
		if err := c.leave(ctx, &d); err != nil { // D1 must not depend on the client's earlier calls
			return err
		}
		d.namespace.Message.Elsewhere = to
		d.move.Message.Departure, d.move.Message.UntilMs = departureCommitted, math.MaxInt64
		return c.writeDeparture(ctx, &d, "moving to "+to.GetAddress())
	})
}

// EndDeparture removes a namespace's data after the target has redeemed the ticket. The name stays, to redirect
// clients.
func (c *transferCatalog) EndDeparture(ctx context.Context, tenant tenancy.TenantID, name, ticket string) error {
	c.allocator.mu.Lock()
	defer c.allocator.mu.Unlock()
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
		cluster, err := c.store.ReadCluster(ctx)
		if err != nil {
			return err
		}
		var t store.Txn
		if err := c.moves.purgeLater(ctx, &t, refOf(tenant, owner.Message), d.namespace.Message); err != nil {
			return err
		}
		beginAbove(cluster.Message, d.namespace.Message, c.now())
		setProtection(owner.Message, d.namespace.Message, false) // it has moved with the data
		t.Replace(store.TenantKey(tenant), owner.Revision, owner.Message)
		away.DepartureTicket = ""
		t.Replace(store.NamespaceKey(tenant, name), d.namespace.Revision, &internalv1.NamespaceRecord{
			Id: nextNumber(cluster.Message, c.now()), ShardId: d.namespace.Message.GetShardId(), Epoch: 1,
			CreateTimeMs: c.nowMS(), Elsewhere: away,
			ArrivalTicket: d.namespace.Message.GetArrivalTicket(), // the previous cluster may not have finished its move
		})
		t.Replace(store.ClusterKey, cluster.Revision, cluster.Message)
		return c.commitAudited(ctx, &t, refOf(tenant, owner.Message), name, fmt.Sprintf("moved to %s; removing its local data", away.GetAddress()))
	})
}

// UndoDeparture resumes serving a namespace in this cluster. For a committed move, voided must be the ticket that
// the target has voided (D1). If only is set, other moves are ignored.
func (c *transferCatalog) UndoDeparture(ctx context.Context, tenant tenancy.TenantID, name string, only *Backup, voided string) error {
	return store.RetryConflicts(ctx, func() error {
		d, err := c.departing(ctx, tenant, name)
		switch {
		case err != nil, only != nil && d.backup() != *only:
			return err
		case d.stage() < departureCopying:
			return checkHere(d.namespace.Message)
		case d.stage() == departureCommitted && d.namespace.Message.GetElsewhere().GetDepartureTicket() != voided:
			return errUnfinished
		}
		return c.abort(ctx, &d)
	})
}

// abort cancels a move. If it is interrupted, the mover applies the remaining steps.
func (c *transferCatalog) abort(ctx context.Context, d *departing) error {
	d.namespace.Message.Elsewhere, d.namespace.Message.Epoch = nil, d.move.Message.GetEpoch()+abortEpochs
	d.move.Message.State = moveAborted
	if err := c.writeDeparture(ctx, d, "move canceled; stays in this cluster"); err != nil {
		return err
	}
	m := &Move{Namespace: d.id(), Record: d.move.Message}
	return c.moves.settle(ctx, m, stayAt(m), internalv1.MoveStep_MOVE_STEP_STAY, internalv1.MoveStep_MOVE_STEP_SETTLE)
}
