package tenants

import (
	"cmp"
	"context"
	"fmt"

	"google.golang.org/grpc/codes"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// ErrLimitedKey means that an API key with limits tried to change limits, or to get a credential that would not share them.
var ErrLimitedKey = &refusal.Error{
	Reason: flotillav1.Reason_REASON_PERMISSION_DENIED, Code: codes.PermissionDenied,
	Message: "an API key with its own limits cannot change limits, or create credentials that would not share them",
	Advice:  "use an admin credential without limits, or create a token (`flotilla key token`)",
}

// setKeyLimits edits the limits of a key and of the other keys in its chain of rotations, which share one allowance.
func (c *Credentials) setKeyLimits(ctx context.Context, owned *ownedKey, limits *tenancy.KeyLimits) error {
	key := owned.key
	if err := cmp.Or(c.checkCallerUnlimited(ctx, ""), c.checkKeyLimits(ctx, key.Tenant, key.Limits, limits)); err != nil {
		return err
	}
	all, err := c.ListAPIKeys(ctx, key.Tenant)
	if err != nil {
		return err
	}
	var chain []string
	losesAdmin, keepsAdmin := key.IsPermanentAdmin(), false
	for _, other := range all {
		if other.origin() != key.origin() {
			keepsAdmin = keepsAdmin || other.IsPermanentAdmin()
		} else if other.ID != key.ID {
			chain, losesAdmin = append(chain, other.ID), losesAdmin || other.IsPermanentAdmin()
		}
	}
	if losesAdmin && !keepsAdmin {
		return fmt.Errorf("limit an API key: %w", ErrLastAPIKey)
	}

	records, err := store.ReadEach[internalv1.APIKeyRecord](ctx, c.store, chain, store.APIKeyKey)
	if err != nil {
		return err
	}
	for i, r := range records { // APIKeysMax keys fit in one transaction
		if r.Exists() {
			r.Message.Limits = limits.Proto()
			owned.also.Replace(store.APIKeyKey(chain[i]), r.Revision, r.Message)
		}
	}
	if user := owned.owner.Message.GetEtcdUser(); user.GetKeyId() == key.ID {
		user.Limits = limits.Proto()
	}
	owned.message.Limits = limits.Proto()
	return nil
}

// checkCallerUnlimited returns ErrLimitedKey if the caller's API key has limits, unless it has the given origin. It bypasses the
// cache, so that a key cannot escape limits that were just set. Call it after reading the tenant's record, which such a change
// rewrites.
func (c *Credentials) checkCallerUnlimited(ctx context.Context, exceptOrigin string) error {
	caller, ok := tenancy.FromContext(ctx)
	if !ok || caller.KeyID == "" {
		return nil
	}
	r, err := c.store.ReadAPIKey(ctx, caller.KeyID)
	if err != nil {
		return err
	}
	limits := caller.KeyLimits // the key may have just revoked itself
	if r.Exists() {
		limits = tenancy.ParseKeyLimits(cmp.Or(r.Message.GetOrigin(), caller.KeyID), r.Message.GetLimits())
	}
	if limits != nil && limits.Origin != exceptOrigin {
		return ErrLimitedKey
	}
	return nil
}

// checkKeyLimits rejects limits that some nodes would ignore, and new values that are higher than the tenant's.
func (c *Credentials) checkKeyLimits(ctx context.Context, id tenancy.TenantID, before, after *tenancy.KeyLimits) error {
	if after == nil {
		return nil
	}
	owner, err := c.store.RequireTenant(ctx, id)
	if err != nil {
		return err
	}
	tenant, err := TenantOf(id, owner.Message)
	if err != nil {
		return err
	}
	check := func(field string, old, value, most int) error {
		if value == old || most == 0 || value <= most {
			return nil
		}
		return &mvcc.InvalidError{Field: "limits." + field, Message: fmt.Sprintf("must be at most the tenant's limit of %d", most)}
	}
	before = cmp.Or(before, &tenancy.KeyLimits{})
	return cmp.Or(
		check("requests_per_second", before.RequestsPerSecond, after.RequestsPerSecond, tenant.Limits.RequestsPerSecond),
		check("bytes_per_second", before.BytesPerSecond, after.BytesPerSecond, tenant.Limits.BytesPerSecond),
		check("connections_max", before.ConnectionsMax, after.ConnectionsMax, tenant.Limits.ConnectionsMax),
	)
}
