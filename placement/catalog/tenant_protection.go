package catalog

import (
	"context"
	"fmt"
	"strings"

	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// A tenant's record counts its protected namespaces. A transaction that changes the protection of a namespace also
// rewrites that record, so it conflicts with a concurrent deletion of the tenant.

// TenantUpdate is an update of a tenant. Nil fields are left unchanged.
type TenantUpdate struct {
	Description        *string
	DeletionProtection *bool
}

// UpdateTenant updates a tenant and returns it. A tenant that is being deleted must be resumed before it can be protected.
func (c *tenantCatalog) UpdateTenant(ctx context.Context, id tenancy.TenantID, update TenantUpdate) (*Tenant, error) {
	return c.alterTenant(ctx, id, func(r *internalv1.TenantRecord, _ *store.Txn) (string, error) {
		var details []string
		if text := update.Description; text != nil && *text != r.GetDescription() {
			if r.GetEtcdUser() != nil { // see keptTenant
				return "", stateError("the description of this tenant identifies its etcd user, and cannot be changed", "")
			}
			// The description is for operators, and the tenant can read this entry.
			r.Description, details = *text, append(details, "description changed")
		}
		if on := update.DeletionProtection; on != nil && *on != r.GetDeletionProtection() {
			if err := checkProtectable(id, r); err != nil {
				return "", err
			}
			r.DeletionProtection, details = *on, append(details, describeProtection("tenant", *on))
		}
		return strings.Join(details, ", "), nil
	})
}

// ProtectNamespace turns a namespace's deletion protection on or off, unless on is nil, and returns the namespace.
func (c *tenantCatalog) ProtectNamespace(ctx context.Context, tenant tenancy.TenantID, name string, on *bool) (after Namespace, err error) {
	err = store.RetryConflicts(ctx, func() error {
		owner, err := c.store.RequireTenant(ctx, tenant)
		if err != nil {
			return err
		}
		r, err := c.requireServed(ctx, tenant, name)
		if after = namespaceOf(name, r.Message); err != nil || on == nil || *on == after.DeletionProtection {
			return err
		}
		if err := checkProtectable(tenant, owner.Message); err != nil {
			return err
		}
		move, err := c.store.ReadMove(ctx, tenancy.NamespaceID(r.Message.GetId()))
		if err != nil {
			return err
		}
		if move.Message.GetState() == moveCopying && move.Message.GetDeparture() >= departurePaused {
			return errUnfinished // the setting may already have been sent to the other cluster
		}
		setProtection(owner.Message, r.Message, *on)
		after.DeletionProtection = *on
		var t store.Txn
		t.Replace(store.TenantKey(tenant), owner.Revision, owner.Message)
		t.Replace(store.NamespaceKey(tenant, name), r.Revision, r.Message)
		return c.commitAudited(ctx, &t, refOf(tenant, owner.Message), name, describeProtection("namespace", *on))
	})
	return after, err
}

// checkProtectable returns an error if deletion protection would have no effect.
func checkProtectable(id tenancy.TenantID, r *internalv1.TenantRecord) error {
	if r.GetState() == TenantDeleting {
		return wrongState(id, r)
	}
	return nil
}

// setProtection updates the records of a namespace and its tenant. The caller must write both.
func setProtection(owner *internalv1.TenantRecord, ns *internalv1.NamespaceRecord, on bool) {
	switch {
	case on == ns.GetDeletionProtection():
	case on:
		owner.ProtectedNamespaces++
	default:
		owner.ProtectedNamespaces--
	}
	ns.DeletionProtection = on
}

func describeProtection(kind string, on bool) string {
	if on {
		return kind + " deletion protection turned on"
	}
	return kind + " deletion protection turned off"
}

func isProtected(r *internalv1.TenantRecord) bool {
	return r.GetDeletionProtection() || r.GetProtectedNamespaces() > 0
}

// checkTenantUnprotected returns an error if a tenant or any of its namespaces has deletion protection.
func checkTenantUnprotected(id tenancy.TenantID, r *internalv1.TenantRecord) error {
	switch {
	case r.GetDeletionProtection():
		return protectedError(fmt.Sprintf("the tenant %q has deletion protection", id), fmt.Sprintf("turn it off first with `flotilla tenant unprotect %s`", id))
	case r.GetProtectedNamespaces() > 0:
		return protectedError(fmt.Sprintf("the tenant %q has deletion protection on %d of its namespaces", id, r.GetProtectedNamespaces()),
			fmt.Sprintf("find them with `flotilla namespace list --tenant %s`, and turn it off with `flotilla namespace unprotect`", id))
	}
	return nil
}

// checkUnprotected returns an error if a namespace has deletion protection.
func checkUnprotected(name string, r *internalv1.NamespaceRecord) error {
	if !r.GetDeletionProtection() {
		return nil
	}
	return protectedError(fmt.Sprintf("the namespace %q has deletion protection", name), fmt.Sprintf("turn it off first with `flotilla namespace unprotect %s`", name))
}

func protectedError(what, advice string) error {
	return &refusal.Error{Reason: flotillav1.Reason_REASON_DELETION_PROTECTED, Code: codes.FailedPrecondition, Message: what, Advice: advice}
}
