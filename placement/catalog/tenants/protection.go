package tenants

import (
	"context"
	"strings"

	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/tenancy"
)

// A tenant's record counts its protected namespaces. A transaction that changes the protection of a namespace also
// rewrites that record, so it conflicts with a concurrent deletion of the tenant.

// Update is an update of a tenant. Nil fields are left unchanged.
type Update struct {
	Description        *string
	DeletionProtection *bool
}

// UpdateTenant updates a tenant and returns it. A tenant that is being deleted must be resumed before it can be protected.
func (c *Registry) UpdateTenant(ctx context.Context, id tenancy.TenantID, update Update) (*Tenant, error) {
	return c.alterTenant(ctx, id, func(r *internalv1.TenantRecord, _ *store.Txn) (string, error) {
		var details []string
		if text := update.Description; text != nil && *text != r.GetDescription() {
			if r.GetEtcdUser() != nil { // see keptTenant
				return "", rules.StateError("the description of this tenant identifies its etcd user, and cannot be changed", "")
			}
			// The description is for operators, and the tenant can read this entry.
			r.Description, details = *text, append(details, "description changed")
		}
		if on := update.DeletionProtection; on != nil && *on != r.GetDeletionProtection() {
			if err := rules.CheckProtectable(id, r); err != nil {
				return "", err
			}
			r.DeletionProtection, details = *on, append(details, DescribeProtection("tenant", *on))
		}
		return strings.Join(details, ", "), nil
	})
}

// DescribeProtection describes a change of deletion protection for the audit log.
func DescribeProtection(kind string, on bool) string {
	if on {
		return kind + " deletion protection turned on"
	}
	return kind + " deletion protection turned off"
}
