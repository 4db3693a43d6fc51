package tenants

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/internal/clock"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
)

// Registry manages tenants and their limits.
type Registry struct {
	store     *store.Store
	clock     *clock.Clock
	audit     *audit.Writer
	allocator *cluster.Allocator
}

// NewRegistry creates the Registry from the parts of the catalog that it uses.
func NewRegistry(st *store.Store, clk *clock.Clock, auditor *audit.Writer, allocator *cluster.Allocator) *Registry {
	return &Registry{store: st, clock: clk, audit: auditor, allocator: allocator}
}

// Tenant states. Only an active tenant's credentials are accepted.
const (
	Active    = internalv1.TenantState_TENANT_STATE_ACTIVE
	Suspended = internalv1.TenantState_TENANT_STATE_SUSPENDED
	Deleting  = internalv1.TenantState_TENANT_STATE_DELETING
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

	// Continues is true if the tenant can have usage from before CreateTime, which was restored from another cluster.
	Continues bool
}

// TenantOf decodes a tenant's record.
func TenantOf(id tenancy.TenantID, r *internalv1.TenantRecord) (*Tenant, error) {
	plan, err := tenancy.PlanLimits(r.GetPlan())
	if err != nil {
		return nil, err // written by a newer version
	}
	t := &Tenant{
		ID: id, Number: tenancy.TenantNumber(r.GetNumber()), Description: r.GetDescription(), CreateTime: time.UnixMilli(int64(r.GetCreateTimeMs())),
		State: cmp.Or(r.GetState(), Active), Plan: cmp.Or(r.GetPlan(), tenancy.PlanUnlimited),
		Own: r.GetLimits(), Limits: plan.Override(r.GetLimits()).WithDefaults(), Weight: int(max(r.GetWeight(), 1)),
		Namespaces: r.GetNamespaces(), APIKeys: r.GetApiKeys(),
		Usage: UsageSource{Tenant: rules.RefOf(id, r), NamedHour: NamedUsageHour(r)}, Origins: r.GetOrigins(),
		Restoring: rules.Restoring(r) && r.GetState() == Suspended, PurgeTime: rules.TimeOf(r.GetPurgeTimeMs()), EtcdUser: r.GetEtcdUser(),
		DeletionProtection: r.GetDeletionProtection(), ProtectedNamespaces: r.GetProtectedNamespaces(), Continues: r.GetRestore().GetContinues(),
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
func (c *Registry) Tenant(ctx context.Context, id tenancy.TenantID) (*Tenant, error) {
	return store.Find(ctx, c.store, store.TenantKey(id), tenancy.ErrTenantNotFound, func(r *internalv1.TenantRecord) (*Tenant, error) { return TenantOf(id, r) })
}

// CurrentTenant is like Tenant, but the read is linearizable unless the system shard is unreachable (K2).
func (c *Registry) CurrentTenant(ctx context.Context, id tenancy.TenantID) (*Tenant, error) {
	if c.store.Freshness.Unreachable.Load() {
		return c.Tenant(ctx, id)
	}
	r, err := c.store.RequireTenant(ctx, id)
	if err != nil {
		return nil, err
	}
	return TenantOf(id, r.Message)
}

// ListTenants returns up to limit tenants whose names follow after, and whether there are more.
func (c *Registry) ListTenants(ctx context.Context, after tenancy.TenantID, limit uint64) (list []*Tenant, more bool, err error) {
	part := store.Span{Prefix: store.TenantsPrefix, After: string(after), Limit: limit}
	more, err = store.ListAs(ctx, c.store, part, func(name string, r store.Record[*internalv1.TenantRecord]) error {
		t, err := TenantOf(tenancy.TenantID(name), r.Message)
		list = append(list, t)
		return err
	})
	return list, more, err
}

// LimitsUpdate is an update of a tenant's limits. Nil fields are left unchanged.
type LimitsUpdate struct {
	Plan *string
	// Own replaces the overrides of the plan's limits.
	Own    *flotillav1.Limits
	Weight *uint32
	// IfVersion makes the update conditional on the tenant's LimitsVersion.
	IfVersion *uint64
}

// SetTenantLimits updates a tenant's limits and returns the updated tenant. If any fields of Own are named, it sets only those. It
// returns tenancy.ErrTenantNotFound or a *tenancy.PlanNotFoundError.
func (c *Registry) SetTenantLimits(ctx context.Context, id tenancy.TenantID, set LimitsUpdate, only ...string) (*Tenant, error) {
	if set.Plan != nil {
		if _, err := tenancy.PlanLimits(*set.Plan); err != nil {
			return nil, err
		}
	}
	return c.alterTenant(ctx, id, func(r *internalv1.TenantRecord, _ *store.Txn) (string, error) {
		if set.IfVersion != nil {
			current, err := TenantOf(id, r)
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
		return fmt.Sprintf("plan %s, limit overrides: %s, weight %d",
			cmp.Or(r.GetPlan(), tenancy.PlanUnlimited), limitsText(r.GetLimits()), max(r.GetWeight(), 1)), nil
	})
}

// SetOrigins replaces a tenant's allowed browser origins, or returns tenancy.ErrTenantNotFound. Unless version is nil, it must be the
// current ListVersion.
func (c *Registry) SetOrigins(ctx context.Context, id tenancy.TenantID, origins []string, version *uint64) error {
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
func (c *Registry) SuspendTenant(ctx context.Context, id tenancy.TenantID) (*Tenant, error) {
	return c.alterTenant(ctx, id, func(r *internalv1.TenantRecord, _ *store.Txn) (string, error) {
		if r.GetState() == Deleting {
			return "", rules.WrongState(id, r)
		}
		r.State = Suspended
		if rules.Restoring(r) {
			r.Restore.Suspended = true
		}
		return "suspended", nil
	})
}

// ResumeTenant reactivates a suspended or deleted tenant. It returns tenancy.ErrTenantNotFound, or a
// *tenancy.WrongStateError after the grace period.
func (c *Registry) ResumeTenant(ctx context.Context, id tenancy.TenantID) (*Tenant, error) {
	return c.alterTenant(ctx, id, func(r *internalv1.TenantRecord, t *store.Txn) (string, error) {
		if due := r.GetPurgeTimeMs(); due != 0 {
			if c.clock.NowMS() >= due {
				return "", &tenancy.WrongStateError{What: fmt.Sprintf("the tenant %q", id), State: "being removed: its grace period is over"}
			}
			t.Remove(store.DueKey(due, id))
		}
		r.State, r.PurgeTimeMs, r.Restore = Active, 0, nil
		return "resumed", nil
	})
}

// GraceDefault is how long a deleted tenant can be resumed, unless its deletion says otherwise.
const GraceDefault = 7 * 24 * time.Hour

// DeleteTenant suspends a tenant and schedules its removal for the end of the grace period. It returns
// tenancy.ErrTenantNotFound, or a *tenancy.WrongStateError if the tenant is already being deleted. It also fails
// during a move to another cluster, while this cluster may have the only copy of a namespace.
func (c *Registry) DeleteTenant(ctx context.Context, id tenancy.TenantID, grace time.Duration) (*Tenant, error) {
	return c.alterTenant(ctx, id, func(r *internalv1.TenantRecord, t *store.Txn) (string, error) {
		if r.GetState() == Deleting {
			return "", rules.WrongState(id, r)
		}
		if err := rules.CheckAllHandedOver(ctx, c.store, id); err != nil {
			return "", err
		}
		return ScheduleRemoval(t, id, r, c.clock.Now().Add(grace))
	})
}

// tenantsDeletedMax limits the tenants of one DeleteTenants. Each uses up to five operations.
const tenantsDeletedMax = 200

// DeleteTenants is DeleteTenant for up to 200 tenants, in one transaction. It skips tenants that do not exist or
// are already being deleted, and returns the others. If any has deletion protection, it deletes none.
func (c *Registry) DeleteTenants(ctx context.Context, ids []tenancy.TenantID, grace time.Duration) (deleted []tenancy.TenantID, err error) {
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
			if r := records[i]; r.Exists() && r.Message.GetState() != Deleting {
				detail, err := ScheduleRemoval(&t, id, r.Message, c.clock.Now().Add(grace))
				if err != nil {
					return err
				}
				t.Expect(store.TenantKey(id), r.Revision)
				t.PutUnindexed(store.TenantKey(id), r.Message) // its number is unchanged, and a sixth operation would not fit
				c.audit.Add(ctx, &t, rules.RefOf(id, r.Message), string(id), detail)
				deleted = append(deleted, id)
			}
		}
		if err := rules.CheckAllHandedOver(ctx, c.store, deleted...); err != nil || len(deleted) == 0 {
			return err
		}
		return c.store.Commit(ctx, &t)
	})
	if err != nil {
		return nil, err
	}
	return deleted, nil
}

// ScheduleRemoval marks a tenant's record as deleted, and returns the detail for the audit log. Every deletion
// of a tenant goes through it, so it enforces deletion protection.
func ScheduleRemoval(t *store.Txn, id tenancy.TenantID, r *internalv1.TenantRecord, due time.Time) (string, error) {
	if err := rules.CheckTenantUnprotected(id, r); err != nil {
		return "", err
	}
	r.State, r.PurgeTimeMs = Deleting, uint64(due.UnixMilli())
	t.Put(store.DueKey(r.GetPurgeTimeMs(), id), nil)
	return "deleted; its data is removed after " + due.UTC().Format(time.RFC3339), nil
}

// CreateTenant creates a node's initial tenant, with the plan "unlimited" and no namespaces or keys. See
// CreateTenants for the errors.
func (c *Registry) CreateTenant(ctx context.Context, id tenancy.TenantID) error {
	return c.CreateTenants(ctx, []NewTenant{{ID: id, Plan: tenancy.PlanUnlimited}})[0].Err
}

// alterTenant edits a tenant's record, and writes the detail that how returns to the audit log. If the record is
// unchanged, it writes nothing.
func (c *Registry) alterTenant(ctx context.Context, id tenancy.TenantID, how func(*internalv1.TenantRecord, *store.Txn) (detail string, err error)) (*Tenant, error) {
	var after *Tenant
	err := store.RetryConflicts(ctx, func() error {
		r, err := c.store.RequireTenant(ctx, id)
		if err != nil {
			return err
		}
		var t store.Txn
		r.Message.State = cmp.Or(r.Message.GetState(), Active)
		before := proto.CloneOf(r.Message)
		detail, err := how(r.Message, &t)
		if err != nil {
			return err
		}
		if after, err = TenantOf(id, r.Message); err != nil || proto.Equal(before, r.Message) {
			return err
		}
		t.Replace(store.TenantKey(id), r.Revision, r.Message)
		return c.audit.Commit(ctx, &t, rules.RefOf(id, r.Message), string(id), detail)
	})
	return after, err
}

// UsageSource locates a tenant's usage: all rows under its number, and the rows under its name for the hours in
// which it had that name.
type UsageSource struct {
	Tenant tenancy.TenantRef
	// NamedHour is the first of these hours since 1970, or 0 if there are none. EndHour is their exclusive end, or
	// 0 if unbounded.
	NamedHour, EndHour uint64
}
