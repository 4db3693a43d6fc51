package backups

import (
	"context"
	"crypto/rand"
	"fmt"

	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// This file has the target cluster's steps (see transfer.go). Until the namespace arrives, an empty placeholder
// holds its name and points to the other cluster, as it does after a departure.

var (
	errTicketUsed = rules.StateError("the other cluster may have served the namespace since the move began",
		"finish the move by running it again without --undo, and then move the namespace back")
	errNameGone = rules.StateError("the namespace was deleted in the other cluster, which may have served it before that",
		"add --force to continue with the old cluster's data")
)

// Expect reserves the name of a namespace that another cluster serves, and returns a ticket for its arrival.
func (c *Transfers) Expect(ctx context.Context, tenant tenancy.TenantID, name string, limits tenancy.Limits, from string) (ticket string, err error) {
	if err := tenancy.ValidateName("namespace", name); err != nil {
		return "", err
	}
	c.allocator.Mu.Lock()
	defer c.allocator.Mu.Unlock()
	err = store.RetryConflicts(ctx, func() error {
		owner, present, err := c.restores.readTarget(ctx, tenant, name, limits)
		if err != nil {
			return err
		}
		away := present.Message.GetElsewhere()
		switch ticket = away.GetTicket(); {
		case present.Exists() && away == nil:
			return rules.StateError(fmt.Sprintf("the other cluster already has a namespace %s/%s", tenant, name), "if it is a different namespace, delete it first")
		case away.GetDepartureTicket() != "":
			return rules.ErrUnfinished
		case ticket != "" && away.GetClusterId() == from:
			return nil
		}
		var t store.Txn
		if !present.Exists() {
			if present.Message, err = c.allocator.Reserve(ctx, &t); err != nil {
				return err
			}
			owner.Message.Namespaces++
			t.Replace(store.TenantKey(tenant), owner.Revision, owner.Message)
		}
		if away.GetClusterId() != from { // a ticket is for one source, so that sources cannot confuse their arrivals
			away = &internalv1.NamespaceElsewhere{ClusterId: from, Address: "the cluster " + from, VoidedTicket: ticket}
		}
		ticket = rand.Text()
		away.Ticket, present.Message.Elsewhere = ticket, away
		t.Replace(store.NamespaceKey(tenant, name), present.Revision, present.Message)
		return c.audit.Commit(ctx, &t, rules.RefOf(tenant, owner.Message), name, "awaiting a move from the cluster "+from)
	})
	return ticket, err
}

// Arrive redeems a ticket and starts serving a complete restore. It returns the revision, and is idempotent.
func (c *Transfers) Arrive(
	ctx context.Context, id tenancy.NamespaceID, tenant tenancy.TenantID, name string, limits tenancy.Limits, ticket string, what Restored,
) (revision uint64, err error) {
	state, err := machine.ArrivedState(what.Backup.GetState(), c.clock.Now())
	if err != nil {
		return 0, fmt.Errorf("receive a namespace: %w", err)
	}
	present, err := c.namespaces.NamespaceRecord(ctx, tenant, name)
	if err != nil || present.GetId() == uint64(id) {
		return state.GetRevision(), err
	}
	r, err := c.restores.readRestore(ctx, id)
	if err != nil {
		return 0, err
	}
	at := restoredAt(id, r.Message)
	arrived, err := c.client.TakeMoveStep(ctx, at, &internalv1.MoveNamespace{Step: internalv1.MoveStep_MOVE_STEP_ARRIVE, From: restorePosition(what.Parts), State: state})
	if err != nil {
		return 0, err
	}
	if !arrived.GetArrived() {
		return 0, errRestoreOver
	}
	return state.GetRevision(), c.restores.open(ctx, at, tenant, name, limits, naming{
		highest: max(state.GetRevision(), state.GetFencingToken()), ticket: ticket, protected: what.Backup.GetDeletionProtection(),
		audit: fmt.Sprintf("moved from the cluster %s, at revision %d", present.GetElsewhere().GetClusterId(), state.GetRevision()),
	})
}

// VoidTicket invalidates a ticket. It fails if the ticket may have been redeemed.
func (c *Transfers) VoidTicket(ctx context.Context, tenant tenancy.TenantID, name, ticket string) error {
	return store.ChangeOne(ctx, c.store, store.NamespaceKey(tenant, name), func(r store.Record[*internalv1.NamespaceRecord]) (bool, error) {
		if !r.Exists() {
			return false, errNameGone
		}
		switch away := r.Message.GetElsewhere(); ticket {
		case away.GetVoidedTicket():
			return false, nil
		case away.GetTicket():
			away.Ticket, away.VoidedTicket = "", ticket
			return true, nil
		default:
			return false, errTicketUsed
		}
	})
}
