package catalog

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
)

// tenantCatalog manages tenants and their limits.
type tenantCatalog struct {
	*common
	allocator *allocator
	moves     *moveCatalog
}

// Tenant states. Only an active tenant's credentials are accepted.
const (
	TenantActive    = internalv1.TenantState_TENANT_STATE_ACTIVE
	TenantSuspended = internalv1.TenantState_TENANT_STATE_SUSPENDED
	TenantDeleting  = internalv1.TenantState_TENANT_STATE_DELETING
)

// GraceMax is the longest time for which a deleted tenant can be resumed.
const GraceMax = 90 * 24 * time.Hour

// WeightMax is the greatest weight of a tenant.
const WeightMax = 100

// Tenant is a tenant's record. Values are shared and must not be modified.
type Tenant struct {
	ID tenancy.TenantID
	// Number is 0 if the tenant has not been numbered yet.
	Number      tenancy.TenantNumber
	Description string
	CreateTime  time.Time
	State       internalv1.TenantState
	// Restoring is true while the tenant is suspended because its restore is incomplete.
	Restoring bool
	// PurgeTime is when the data is removed; zero unless it is being deleted.
	PurgeTime time.Time
	Plan      string
	// Own overrides the plan's limits with its nonzero fields. It can be nil.
	Own *flotillav1.Limits
	// Limits are the effective limits.
	Limits tenancy.Limits
	// Weight is the tenant's relative share of a busy shard, at least 1.
	Weight     int
	Namespaces uint64
	APIKeys    uint64
	// Usage locates the tenant's rows in the ledger.
	Usage UsageSource
	// Origins are the browser origins that may use the tenant's credentials.
	Origins []string
	// EtcdUser is the etcd user that the tenant was created for, or nil.
	EtcdUser *internalv1.EtcdUser
	// AllowList restricts the addresses from which the tenant's credentials can be used. It can be nil.
	AllowList *allowlist.List
	// The tenant cannot be deleted while it has DeletionProtection or ProtectedNamespaces.
	DeletionProtection  bool
	ProtectedNamespaces uint64

	// continues is true if the tenant can have usage from before CreateTime, which was restored from another cluster.
	continues bool
}

// refOf returns a tenant's name and number.
func refOf(id tenancy.TenantID, r *internalv1.TenantRecord) tenancy.TenantRef {
	return tenancy.TenantRef{ID: id, Number: tenancy.TenantNumber(r.GetNumber())}
}

func tenantOf(id tenancy.TenantID, r *internalv1.TenantRecord) (*Tenant, error) {
	plan, err := tenancy.PlanLimits(r.GetPlan())
	if err != nil {
		return nil, err // written by a newer version
	}
	t := &Tenant{
		ID: id, Number: tenancy.TenantNumber(r.GetNumber()), Description: r.GetDescription(), CreateTime: time.UnixMilli(int64(r.GetCreateTimeMs())),
		State: cmp.Or(r.GetState(), TenantActive), Plan: cmp.Or(r.GetPlan(), tenancy.PlanUnlimited),
		Own: r.GetLimits(), Limits: plan.Override(r.GetLimits()).WithDefaults(), Weight: int(max(r.GetWeight(), 1)),
		Namespaces: r.GetNamespaces(), APIKeys: r.GetApiKeys(),
		Usage: UsageSource{Tenant: refOf(id, r), NamedHour: namedUsageHour(r)}, Origins: r.GetOrigins(),
		Restoring: restoring(r) && r.GetState() == TenantSuspended, PurgeTime: timeOf(r.GetPurgeTimeMs()), EtcdUser: r.GetEtcdUser(),
		DeletionProtection: r.GetDeletionProtection(), ProtectedNamespaces: r.GetProtectedNamespaces(), continues: r.GetRestore().GetContinues(),
	}
	if t.AllowList, err = allowlist.Parse(r.GetAllowList()); err != nil {
		return nil, err
	}
	if own := t.Own.GetRequestBytesMax(); own > 0 && own < tenancy.RequestBytesMin { // accepted by an older version
		t.Own = proto.CloneOf(t.Own)
		t.Own.RequestBytesMax, t.Limits.RequestBytesMax = tenancy.RequestBytesMin, tenancy.RequestBytesMin
	}
	return t, nil
}

// Tenant looks up a tenant, using the cache. It returns tenancy.ErrTenantNotFound for an unknown name.
func (c *tenantCatalog) Tenant(ctx context.Context, id tenancy.TenantID) (*Tenant, error) {
	return store.Find(ctx, c.store, store.TenantKey(id), tenancy.ErrTenantNotFound, func(r *internalv1.TenantRecord) (*Tenant, error) { return tenantOf(id, r) })
}

// CurrentTenant is like Tenant, but the read is linearizable unless the system shard is unreachable (K2).
func (c *tenantCatalog) CurrentTenant(ctx context.Context, id tenancy.TenantID) (*Tenant, error) {
	if c.store.Freshness.Unreachable.Load() {
		return c.Tenant(ctx, id)
	}
	r, err := c.store.RequireTenant(ctx, id)
	if err != nil {
		return nil, err
	}
	return tenantOf(id, r.Message)
}

// ListTenants returns up to limit tenants whose names follow after, and whether there are more.
func (c *tenantCatalog) ListTenants(ctx context.Context, after tenancy.TenantID, limit uint64) (list []*Tenant, more bool, err error) {
	part := store.Span{Prefix: store.TenantsPrefix, After: string(after), Limit: limit}
	more, err = store.ListAs(ctx, c.store, part, func(name string, r store.Record[*internalv1.TenantRecord]) error {
		t, err := tenantOf(tenancy.TenantID(name), r.Message)
		list = append(list, t)
		return err
	})
	return list, more, err
}

// TenantLimits is an update of a tenant's limits. Nil fields are left unchanged.
type TenantLimits struct {
	Plan *string
	// Own replaces the overrides of the plan's limits.
	Own    *flotillav1.Limits
	Weight *uint32
	// IfVersion makes the update conditional on the tenant's LimitsVersion.
	IfVersion *uint64
}

// SetTenantLimits updates a tenant's limits and returns the updated tenant. It returns tenancy.ErrTenantNotFound
// or a *tenancy.PlanNotFoundError.
func (c *tenantCatalog) SetTenantLimits(ctx context.Context, id tenancy.TenantID, set TenantLimits) (*Tenant, error) {
	return c.PatchTenantLimits(ctx, id, set)
}

// PatchTenantLimits is SetTenantLimits, but sets only the named fields of Own, if any are named.
func (c *tenantCatalog) PatchTenantLimits(ctx context.Context, id tenancy.TenantID, set TenantLimits, only ...string) (*Tenant, error) {
	if set.Plan != nil {
		if _, err := tenancy.PlanLimits(*set.Plan); err != nil {
			return nil, err
		}
	}
	return c.alterTenant(ctx, id, func(r *internalv1.TenantRecord, _ *store.Txn) (string, error) {
		if set.IfVersion != nil {
			current, err := tenantOf(id, r)
			if err != nil {
				return "", err
			}
			if err := checkVersion("the set of limits", set.IfVersion, current.LimitsVersion()); err != nil {
				return "", err
			}
		}
		if set.Plan != nil {
			r.Plan = *set.Plan
		}
		if len(only) == 0 && set.Own != nil {
			r.Limits = set.Own
		}
		for _, name := range only {
			r.Limits = cmp.Or(r.GetLimits(), &flotillav1.Limits{})
			field := r.GetLimits().ProtoReflect().Descriptor().Fields().ByTextName(name)
			if field == nil {
				return "", &mvcc.InvalidError{Field: "limit_names", Message: "contains an unknown limit"}
			}
			r.GetLimits().ProtoReflect().Set(field, set.Own.ProtoReflect().Get(field))
		}
		if set.Weight != nil {
			r.Weight = *set.Weight
		}
		return fmt.Sprintf("plan %s, limit overrides {%s}, weight %d",
			cmp.Or(r.GetPlan(), tenancy.PlanUnlimited), limitsText(r.GetLimits()), max(r.GetWeight(), 1)), nil
	})
}

// SetOrigins replaces a tenant's allowed browser origins, or returns tenancy.ErrTenantNotFound.
func (c *tenantCatalog) SetOrigins(ctx context.Context, id tenancy.TenantID, origins []string) error {
	return c.SetOriginsIf(ctx, id, origins, nil)
}

// SetOriginsIf is SetOrigins with a precondition: unless version is nil, it must be the current ListVersion.
func (c *tenantCatalog) SetOriginsIf(ctx context.Context, id tenancy.TenantID, origins []string, version *uint64) error {
	_, err := c.alterTenant(ctx, id, func(r *internalv1.TenantRecord, _ *store.Txn) (string, error) {
		if err := checkVersion("the list of origins", version, ListVersion(r.GetOrigins())); err != nil {
			return "", err
		}
		r.Origins = origins
		return "origins set: " + cmp.Or(strings.Join(origins, ", "), "none"), nil
	})
	return err
}

// SuspendTenant disables a tenant's credentials. It is idempotent. It returns tenancy.ErrTenantNotFound, or a
// *tenancy.WrongStateError if the tenant is being deleted.
func (c *tenantCatalog) SuspendTenant(ctx context.Context, id tenancy.TenantID) (*Tenant, error) {
	return c.alterTenant(ctx, id, func(r *internalv1.TenantRecord, _ *store.Txn) (string, error) {
		if r.GetState() == TenantDeleting {
			return "", wrongState(id, r)
		}
		r.State = TenantSuspended
		if restoring(r) {
			r.Restore.Suspended = true
		}
		return "suspended", nil
	})
}

// ResumeTenant reactivates a suspended or deleted tenant. It returns tenancy.ErrTenantNotFound, or a
// *tenancy.WrongStateError after the grace period.
func (c *tenantCatalog) ResumeTenant(ctx context.Context, id tenancy.TenantID) (*Tenant, error) {
	return c.alterTenant(ctx, id, func(r *internalv1.TenantRecord, t *store.Txn) (string, error) {
		if due := r.GetPurgeTimeMs(); due != 0 {
			if c.nowMS() >= due {
				return "", &tenancy.WrongStateError{What: fmt.Sprintf("the tenant %q", id), State: "being removed: its grace period is over"}
			}
			t.Remove(store.DueKey(due, id))
		}
		r.State, r.PurgeTimeMs, r.Restore = TenantActive, 0, nil
		return "resumed", nil
	})
}

// GraceDefault is how long a deleted tenant can be resumed, unless its deletion says otherwise.
const GraceDefault = 7 * 24 * time.Hour

// DeleteTenant suspends a tenant and schedules its removal for the end of the grace period. It returns
// tenancy.ErrTenantNotFound, or a *tenancy.WrongStateError if the tenant is already being deleted. It also fails
// during a move to another cluster, while this cluster may have the only copy of a namespace.
func (c *tenantCatalog) DeleteTenant(ctx context.Context, id tenancy.TenantID, grace time.Duration) (*Tenant, error) {
	return c.alterTenant(ctx, id, func(r *internalv1.TenantRecord, t *store.Txn) (string, error) {
		if r.GetState() == TenantDeleting {
			return "", wrongState(id, r)
		}
		if err := c.moves.checkAllHandedOver(ctx, id); err != nil {
			return "", err
		}
		return scheduleRemoval(t, id, r, c.now().Add(grace))
	})
}

// tenantsDeletedMax limits the tenants of one DeleteTenants. Each uses up to five operations.
const tenantsDeletedMax = 200

// DeleteTenants is DeleteTenant for up to 200 tenants, in one transaction. It skips tenants that do not exist or
// are already being deleted, and returns the others. If any has deletion protection, it deletes none.
func (c *tenantCatalog) DeleteTenants(ctx context.Context, ids []tenancy.TenantID, grace time.Duration) (deleted []tenancy.TenantID, err error) {
	if len(ids) > tenantsDeletedMax {
		return nil, &mvcc.TooLargeError{Limit: "tenants", Value: uint64(len(ids)), Max: tenantsDeletedMax}
	}
	ids = slices.Compact(slices.Sorted(slices.Values(ids)))
	err = store.RetryConflicts(ctx, func() error {
		records, err := store.ReadEach[internalv1.TenantRecord](ctx, c.store, ids, store.TenantKey)
		if err != nil {
			return err
		}
		var t store.Txn
		deleted = nil
		for i, id := range ids {
			if r := records[i]; r.Exists() && r.Message.GetState() != TenantDeleting {
				detail, err := scheduleRemoval(&t, id, r.Message, c.now().Add(grace))
				if err != nil {
					return err
				}
				t.Expect(store.TenantKey(id), r.Revision)
				t.PutUnindexed(store.TenantKey(id), r.Message) // its number is unchanged, and a sixth operation would not fit
				c.audit(ctx, &t, refOf(id, r.Message), string(id), detail)
				deleted = append(deleted, id)
			}
		}
		if err := c.moves.checkAllHandedOver(ctx, deleted...); err != nil || len(deleted) == 0 {
			return err
		}
		return c.store.Commit(ctx, &t)
	})
	if err != nil {
		return nil, err
	}
	return deleted, nil
}

// scheduleRemoval marks a tenant's record as deleted, and returns the detail for the audit log. Every deletion
// of a tenant goes through it, so it enforces deletion protection.
func scheduleRemoval(t *store.Txn, id tenancy.TenantID, r *internalv1.TenantRecord, due time.Time) (string, error) {
	if err := checkTenantUnprotected(id, r); err != nil {
		return "", err
	}
	r.State, r.PurgeTimeMs = TenantDeleting, uint64(due.UnixMilli())
	t.Put(store.DueKey(r.GetPurgeTimeMs(), id), nil)
	return "deleted; its data is removed after " + due.UTC().Format(time.RFC3339), nil
}

func wrongState(id tenancy.TenantID, r *internalv1.TenantRecord) error {
	state := "active"
	if r.GetState() == TenantDeleting {
		state = "being deleted"
	} else if r.GetState() == TenantSuspended {
		state = "suspended"
	}
	return &tenancy.WrongStateError{What: fmt.Sprintf("the tenant %q", id), State: state}
}

// CreateTenant creates a node's initial tenant, with the plan "unlimited" and no namespaces or keys. See
// CreateTenants for the errors.
func (c *tenantCatalog) CreateTenant(ctx context.Context, id tenancy.TenantID) error {
	return c.CreateTenants(ctx, []NewTenant{{ID: id, Plan: tenancy.PlanUnlimited}})[0].Err
}
