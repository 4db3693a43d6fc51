package catalog

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"google.golang.org/grpc/codes"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// transferCatalog moves namespaces to and from other clusters.
type transferCatalog struct {
	*store
	allocator  *allocator
	client     *shardClient
	moves      *moveCatalog
	namespaces *namespaceCatalog
	restores   *restoreCatalog
}

// A namespace moves to another cluster by the steps of a move, with the records of a backup here and of a restore there. The two
// clusters never talk to each other: whoever moves it (ops/backup/move.go) takes these steps.
//
//	gets it  Expect           reserves the name, and gives out a ticket (arrival.go)
//	has it   BeginDeparture   notes what changes; ReadDeparture gives the parts
//	         PauseDeparture   has its callers wait; ReadDeparture gives the rest
//	         CommitDeparture  notes the ticket, and tells callers where the namespace is
//	gets it  Arrive           uses the ticket up, and serves it
//	has it   EndDeparture     removes the data, and keeps the name
//
// D1: at most one cluster serves it. Before the commit the other one does not, and this one gives the move up if nobody goes on.
// After the commit this one serves it again only if the other one has voided the ticket, which it does only if that is unused.
//
// D2: the data is kept from the commit until the other cluster has it. So a move that stopped in between is finished by
// copying again.

// pauseTime is for how long callers may wait for the commit, before the move is given up.
const pauseTime = 10 * time.Second

const (
	departureCopying   = internalv1.DepartureStage_DEPARTURE_STAGE_COPYING
	departurePaused    = internalv1.DepartureStage_DEPARTURE_STAGE_PAUSED
	departureCommitted = internalv1.DepartureStage_DEPARTURE_STAGE_COMMITTED
)

// ElsewhereError refuses a request to a namespace that another cluster serves. Nothing was applied.
type ElsewhereError struct {
	// Address says where it is.
	Address string
}

func (e *ElsewhereError) Error() string { return "the namespace is served by " + e.Address }

// Told is what callers are told of it.
func (e *ElsewhereError) Told() refusal.Error {
	return refusal.Error{
		Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition,
		Advice: "nothing was applied, send the request there", Facts: refusal.Facts{"elsewhere": e.Address},
	}
}

var (
	errDepartureOver = stateError("the move was aborted or undone", "run `flotilla namespace move` again")
	errUnfinished    = stateError("a move of the namespace to another cluster is not finished", "run `flotilla namespace move` again, or with --undo")
)

// checkHere refuses a namespace that another cluster serves.
func checkHere(r *internalv1.NamespaceRecord) error {
	if away := r.GetElsewhere(); away != nil {
		return &ElsewhereError{Address: away.GetAddress()}
	}
	return nil
}

// checkHandedOver refuses a namespace that is listed as served elsewhere, though its only copy may be here (D2).
func checkHandedOver(r *internalv1.NamespaceRecord) error {
	if r.GetElsewhere().GetDepartureTicket() != "" {
		return errUnfinished
	}
	return nil
}

// departing is the records of a namespace and of its move, of which there may be none.
type departing struct {
	tenant    tenancy.TenantID
	name      string
	namespace record[*internalv1.NamespaceRecord]
	move      record[*internalv1.NamespaceMoveRecord]
}

func (c *transferCatalog) departing(ctx context.Context, tenant tenancy.TenantID, name string) (d departing, err error) {
	d.tenant, d.name = tenant, name
	d.namespace, err = c.requireNamespace(ctx, tenant, name)
	if err == nil {
		d.move, err = c.readMove(ctx, d.id())
	}
	return d, err
}

func (d *departing) id() tenancy.NamespaceID { return tenancy.NamespaceID(d.namespace.message.GetId()) }

// stage is how far the move is; unspecified if there is none, or it was given up.
func (d *departing) stage() internalv1.DepartureStage {
	if d.move.message.GetState() != moveCopying {
		return internalv1.DepartureStage_DEPARTURE_STAGE_UNSPECIFIED
	}
	return d.move.message.GetDeparture()
}

// backup names the move.
func (d *departing) backup() Backup {
	return Backup{namespace: d.id(), epoch: d.move.message.GetEpoch(), since: d.move.message.GetSinceMs()}
}

// at is the namespace's shard, under an epoch that is later than that of the beginning by more.
func (d *departing) at(more uint64) Route {
	return Route{Namespace: d.id(), Shard: shards.ShardID(d.move.message.GetFromShardId()), Epoch: d.move.message.GetEpoch() + more}
}

// departure finds a move that goes on.
func (c *transferCatalog) departure(ctx context.Context, tenant tenancy.TenantID, name string, b Backup) (departing, error) {
	d, err := c.departing(ctx, tenant, name)
	if err == nil && (d.stage() < departureCopying || d.backup() != b) {
		err = errDepartureOver
	}
	return d, err
}

// writeDeparture commits a change with both records, and with an entry of the audit log unless the detail is empty.
func (c *transferCatalog) writeDeparture(ctx context.Context, d *departing, detail string) error {
	var t change
	t.replace(namespaceKey(d.tenant, d.name), d.namespace.revision, d.namespace.message)
	t.replace(moveKey(d.id()), d.move.revision, d.move.message)
	if detail == "" {
		return c.commit(ctx, &t)
	}
	return c.commitForTenant(ctx, &t, d.tenant, d.name, detail)
}

// BeginDeparture begins to move a namespace to another cluster, which needs the feature level that it returns. It gives up an
// earlier move that is not committed, and goes on with one that is.
func (c *transferCatalog) BeginDeparture(ctx context.Context, tenant tenancy.TenantID, name string) (b Backup, level uint32, err error) {
	cluster, err := c.clusterAtLevel(ctx, machine.LevelDepartures)
	if err != nil {
		return b, 0, err
	}
	var d departing
	err = retryConflicts(ctx, func() (err error) {
		if d, err = c.departing(ctx, tenant, name); err != nil || d.stage() == departureCommitted {
			return err
		}
		if err := checkHere(d.namespace.message); err != nil {
			return err
		}
		if d.stage() >= departureCopying {
			if err := c.abort(ctx, &d); err != nil {
				return err
			}
			return ErrConflict // its epoch is another one now
		}
		if d.move.exists() {
			return occupied("the namespace cannot be moved", d.move.message)
		}
		d.move.message = &internalv1.NamespaceMoveRecord{
			Tenant: string(tenant), Namespace: name, FromShardId: d.namespace.message.GetShardId(), Epoch: d.namespace.message.GetEpoch(),
			State: moveCopying, SinceMs: c.nowMS(),
			UntilMs: idleDeadline(c.now()), By: ActorOf(ctx), Reason: "it moves to another cluster", Departure: departureCopying,
		}
		return c.writeDeparture(ctx, &d, "is copied to another cluster")
	})
	if err == nil && d.stage() == departureCopying {
		_, err = c.client.TakeMoveStep(ctx, d.at(0), &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_FOLLOW})
	}
	return d.backup(), cluster.GetLevel(), err
}

// ReadDeparture reads the part that begins at a place; nil is the first one. After the pause the last part has a state too.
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
	move, until := d.move.message, idleDeadline(c.now())
	if err != nil || d.stage() != departureCopying || move.GetUntilMs()+uint64(backupIdle.Milliseconds())/4 >= until {
		return part, err
	}
	move.UntilMs, move.KeysDone, move.Keys = until, part.GetKeysDone(), part.GetKeys()
	if err := c.writeDeparture(ctx, &d, ""); !errors.Is(err, ErrConflict) { // then the next part tries again
		return part, err
	}
	return part, nil
}

// PauseDeparture has the namespace's callers wait, so that nothing changes any more.
func (c *transferCatalog) PauseDeparture(ctx context.Context, tenant tenancy.TenantID, name string, b Backup) error {
	return retryConflicts(ctx, func() error {
		d, err := c.departure(ctx, tenant, name, b)
		if err != nil {
			return err
		}
		if d.stage() == departureCopying {
			d.move.message.Departure, d.move.message.UntilMs = departurePaused, uint64(c.now().Add(pauseTime).UnixMilli())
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

// CommitDeparture hands a namespace that is paused over to the cluster that has given out the ticket.
func (c *transferCatalog) CommitDeparture(ctx context.Context, tenant tenancy.TenantID, name string, b Backup, to *internalv1.NamespaceElsewhere) error {
	return retryConflicts(ctx, func() error {
		d, err := c.departure(ctx, tenant, name, b)
		switch {
		case err != nil:
			return err
		case d.stage() == departureCopying:
			return stateError("the namespace is not paused", "nothing was changed")
		case d.stage() == departureCommitted && d.namespace.message.GetElsewhere().GetDepartureTicket() != to.GetDepartureTicket():
			return errUnfinished
		case d.stage() == departureCommitted:
			return nil
		}
		if err := c.leave(ctx, &d); err != nil { // D1 does not depend on what the caller has done
			return err
		}
		d.namespace.message.Elsewhere = to
		d.move.message.Departure, d.move.message.UntilMs = departureCommitted, math.MaxInt64
		return c.writeDeparture(ctx, &d, "moves to "+to.GetAddress())
	})
}

// EndDeparture removes the data of a namespace that another cluster has opened with a ticket. Its name stays, to tell callers where
// it is.
func (c *transferCatalog) EndDeparture(ctx context.Context, tenant tenancy.TenantID, name, ticket string) error {
	c.allocator.mu.Lock()
	defer c.allocator.mu.Unlock()
	return retryConflicts(ctx, func() error {
		d, err := c.departing(ctx, tenant, name)
		away := d.namespace.message.GetElsewhere()
		switch {
		case err != nil, away != nil && away.GetDepartureTicket() == "":
			return err
		case away == nil, away.GetDepartureTicket() != ticket:
			return errDepartureOver
		}
		owner, err := c.readTenant(ctx, tenant)
		if err != nil {
			return err
		}
		cluster, err := c.readCluster(ctx)
		if err != nil {
			return err
		}
		var t change
		if err := c.moves.purgeLater(ctx, &t, refOf(tenant, owner.message), d.namespace.message); err != nil {
			return err
		}
		beginAbove(cluster.message, d.namespace.message, c.now())
		away.DepartureTicket = ""
		t.replace(namespaceKey(tenant, name), d.namespace.revision, &internalv1.NamespaceRecord{
			Id: nextNumber(cluster.message, c.now()), ShardId: d.namespace.message.GetShardId(), Epoch: 1,
			CreateTimeMs: c.nowMS(), Elsewhere: away,
			ArrivalTicket: d.namespace.message.GetArrivalTicket(), // the cluster that it came from may have yet to end its move
		})
		t.replace(clusterKey, cluster.revision, cluster.message)
		return c.commitAudited(ctx, &t, refOf(tenant, owner.message), name, fmt.Sprintf("has moved to %s, its data here is removed", away.GetAddress()))
	})
}

// UndoDeparture has a namespace served here again. If the move is committed, the caller names the ticket that the other cluster
// has voided (D1). With only, any other move is left alone.
func (c *transferCatalog) UndoDeparture(ctx context.Context, tenant tenancy.TenantID, name string, only *Backup, voided string) error {
	return retryConflicts(ctx, func() error {
		d, err := c.departing(ctx, tenant, name)
		switch {
		case err != nil, only != nil && d.backup() != *only:
			return err
		case d.stage() < departureCopying:
			return checkHere(d.namespace.message)
		case d.stage() == departureCommitted && d.namespace.message.GetElsewhere().GetDepartureTicket() != voided:
			return errUnfinished
		}
		return c.abort(ctx, &d)
	})
}

// abort gives a move up. The mover takes the shard's steps if this stops before them.
func (c *transferCatalog) abort(ctx context.Context, d *departing) error {
	d.namespace.message.Elsewhere, d.namespace.message.Epoch = nil, d.move.message.GetEpoch()+abortEpochs
	d.move.message.State = moveAborted
	if err := c.writeDeparture(ctx, d, "stays in this cluster"); err != nil {
		return err
	}
	m := &Move{Namespace: d.id(), Record: d.move.message}
	return c.moves.settle(ctx, m, stayAt(m), internalv1.MoveStep_MOVE_STEP_STAY, internalv1.MoveStep_MOVE_STEP_SETTLE)
}
