package tenants

import (
	"context"

	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// ErrWiderAccess means that an API key with an allow-list tried to grant access from other addresses.
var ErrWiderAccess = &refusal.Error{
	Reason: flotillav1.Reason_REASON_PERMISSION_DENIED, Code: codes.PermissionDenied,
	Message: "an API key with an allow-list cannot grant access from addresses outside that list",
	Advice:  "use an admin credential that has no allow-list of its own, or ask the operator",
}

// AllowList returns the allow-list of an API key, or of the tenant if keyID is empty. The read is linearizable.
func (c *Credentials) AllowList(ctx context.Context, tenant tenancy.TenantID, keyID string) ([]string, error) {
	if keyID == "" {
		owner, err := c.store.RequireTenant(ctx, tenant)
		return owner.Message.GetAllowList(), err
	}
	owned, err := c.ownedKey(ctx, tenant, keyID)
	if err != nil {
		return nil, err
	}
	return owned.message.GetAllowList(), nil
}

// SetAllowList replaces the allow-list of an API key, or of the tenant if keyID is empty. Unless ifVersion is nil, it
// must be the ListVersion of the current list.
func (c *Credentials) SetAllowList(ctx context.Context, tenant tenancy.TenantID, keyID string, list *allowlist.List, ifVersion *uint64) error {
	if keyID != "" {
		return c.setKeyAllowList(ctx, tenant, keyID, list, ifVersion, false)
	}
	_, err := c.tenants.alterTenant(ctx, tenant, func(r *internalv1.TenantRecord, t *store.Txn) (string, error) {
		before := r.GetAllowList()
		r.AllowList = list.Ranges()
		details := describeListChange("tenant", before, list.Ranges())
		for _, detail := range details[1:] {
			c.audit.Add(ctx, t, rules.RefOf(tenant, r), string(tenant), detail)
		}
		return details[0], checkVersion("the allow-list", ifVersion, ListVersion(before))
	})
	return err
}

// NarrowAllowList is SetAllowList for an API key that edits its own list. It returns ErrWiderAccess unless the new list
// is within the stored one, so that a request in flight cannot undo a restriction.
func (c *Credentials) NarrowAllowList(ctx context.Context, tenant tenancy.TenantID, keyID string, list *allowlist.List, ifVersion *uint64) error {
	return c.setKeyAllowList(ctx, tenant, keyID, list, ifVersion, true)
}

func (c *Credentials) setKeyAllowList(ctx context.Context, tenant tenancy.TenantID, keyID string, list *allowlist.List, ifVersion *uint64, narrowOnly bool) error {
	_, err := c.alterAPIKey(ctx, tenant, keyID, func(owned *ownedKey) ([]string, error) {
		if narrowOnly && !list.Within(owned.key.AllowList) {
			return nil, ErrWiderAccess
		}
		if user := owned.owner.Message.GetEtcdUser(); user.GetKeyId() == keyID {
			user.AllowList = list.Ranges()
		}
		before := owned.message.GetAllowList()
		owned.message.AllowList = list.Ranges()
		return describeListChange(owned.key.AuditName(), before, list.Ranges()), checkVersion("the allow-list", ifVersion, ListVersion(before))
	})
	return err
}
