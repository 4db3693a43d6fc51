package catalog

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// tenantCatalog manages tenants and their limits.
type tenantCatalog struct {
	*store
	allocator *allocator
	moves     *moveCatalog
}

// TenantState is what becomes of a tenant.
type TenantState = internalv1.TenantState

// The states of a tenant. The credentials of one that is not active are refused.
const (
	TenantActive    = internalv1.TenantState_TENANT_STATE_ACTIVE
	TenantSuspended = internalv1.TenantState_TENANT_STATE_SUSPENDED
	TenantDeleting  = internalv1.TenantState_TENANT_STATE_DELETING
)

// GraceMax is the longest time for which a deleted tenant can be resumed.
const GraceMax = 90 * 24 * time.Hour

// WeightMax is the greatest weight of a tenant.
const WeightMax = 100

// Tenant is a tenant's record. It is shared, and not to be changed.
type Tenant struct {
	ID tenancy.TenantID
	// Number is its number; 0 if it has none yet.
	Number      tenancy.TenantNumber
	Description string
	CreateTime  time.Time
	State       TenantState
	// Restoring says that namespaces may be missing that a backup has. It is suspended until they are there.
	Restoring bool
	// PurgeTime is when the data is removed; zero unless it is being deleted.
	PurgeTime time.Time
	Plan      string
	// Own are the limits that are not the plan's, each that is not 0; nil if there
	// are none.
	Own *flotillav1.Limits
	// Limits are those that hold.
	Limits tenancy.Limits
	// Weight is its share of a busy shard, as a multiple of others': 1 or more.
	Weight     int
	Namespaces uint64
	APIKeys    uint64
	// Usage is where its usage is.
	Usage UsageSource
	// Origins are the sites whose pages may call from a browser with its credentials.
	Origins []string
	// EtcdUser is the user of etcd's Auth API that it was made for; nil for other tenants.
	EtcdUser *internalv1.EtcdUser
}

// refOf is a tenant by its record.
func refOf(id tenancy.TenantID, r *internalv1.TenantRecord) tenancy.TenantRef {
	return tenancy.TenantRef{ID: id, Number: tenancy.TenantNumber(r.GetNumber())}
}

func tenantOf(id tenancy.TenantID, r *internalv1.TenantRecord) (*Tenant, error) {
	plan, err := tenancy.PlanLimits(r.GetPlan())
	if err != nil {
		return nil, err // of a newer version
	}
	t := &Tenant{
		ID: id, Number: tenancy.TenantNumber(r.GetNumber()), Description: r.GetDescription(), CreateTime: time.UnixMilli(int64(r.GetCreateTimeMs())),
		State: cmp.Or(r.GetState(), TenantActive), Plan: cmp.Or(r.GetPlan(), tenancy.PlanUnlimited),
		Own: r.GetLimits(), Limits: plan.Override(r.GetLimits()).WithDefaults(), Weight: int(max(r.GetWeight(), 1)),
		Namespaces: r.GetNamespaces(), APIKeys: r.GetApiKeys(),
		Usage: UsageSource{Tenant: refOf(id, r), NamedHour: namedUsageHour(r)}, Origins: r.GetOrigins(),
		Restoring: restoring(r) && r.GetState() == TenantSuspended, PurgeTime: timeOf(r.GetPurgeTimeMs()), EtcdUser: r.GetEtcdUser(),
	}
	if own := t.Own.GetRequestBytesMax(); own > 0 && own < tenancy.RequestBytesMin { // a former version took it
		t.Own = proto.CloneOf(t.Own)
		t.Own.RequestBytesMax, t.Limits.RequestBytesMax = tenancy.RequestBytesMin, tenancy.RequestBytesMin
	}
	return t, nil
}

// Tenant finds a tenant, mostly without leaving memory. It returns
// tenancy.ErrTenantNotFound if there is none of this name.
func (c *tenantCatalog) Tenant(ctx context.Context, id tenancy.TenantID) (*Tenant, error) {
	return find(ctx, c.store, tenantKey(id), tenancy.ErrTenantNotFound, func(r *internalv1.TenantRecord) (*Tenant, error) { return tenantOf(id, r) })
}

// ListTenants lists tenants by name, at most limit of them after the name after, and
// whether there are more.
func (c *tenantCatalog) ListTenants(ctx context.Context, after tenancy.TenantID, limit uint64) (list []*Tenant, more bool, err error) {
	part := span{prefix: tenantsPrefix, after: string(after), limit: limit}
	more, err = listAs(ctx, c.store, part, func(name string, r record[*internalv1.TenantRecord]) error {
		t, err := tenantOf(tenancy.TenantID(name), r.message)
		list = append(list, t)
		return err
	})
	return list, more, err
}

// alter changes a tenant's record, and notes it in the audit log. The function
// returns what it has changed, or refuses. If it leaves the record as it is nothing is
// written, and nothing noted.
func (c *tenantCatalog) alter(ctx context.Context, id tenancy.TenantID, how func(*internalv1.TenantRecord, *change) (detail string, err error)) (*Tenant, error) {
	var after *Tenant
	err := retryConflicts(ctx, func() error {
		r, err := c.requireTenant(ctx, id)
		if err != nil {
			return err
		}
		var t change
		r.message.State = cmp.Or(r.message.GetState(), TenantActive)
		before := proto.CloneOf(r.message)
		detail, err := how(r.message, &t)
		if err != nil {
			return err
		}
		if after, err = tenantOf(id, r.message); err != nil || proto.Equal(before, r.message) {
			return err
		}
		t.replace(tenantKey(id), r.revision, r.message)
		return c.commitAudited(ctx, &t, refOf(id, r.message), string(id), detail)
	})
	return after, err
}

// TenantLimits is what to change of a tenant's limits; what is nil stays.
type TenantLimits struct {
	Plan *string
	// Own are all limits that are not the plan's.
	Own *flotillav1.Limits
	// Only names the fields of Own to set; empty is all of them.
	Only   []string
	Weight *uint32
}

// SetTenantLimits changes what a tenant may do. It returns the tenant as it is then,
// or tenancy.ErrTenantNotFound or a *tenancy.PlanNotFoundError.
func (c *tenantCatalog) SetTenantLimits(ctx context.Context, id tenancy.TenantID, set TenantLimits) (*Tenant, error) {
	if set.Plan != nil {
		if _, err := tenancy.PlanLimits(*set.Plan); err != nil {
			return nil, err
		}
	}
	return c.alter(ctx, id, func(r *internalv1.TenantRecord, _ *change) (string, error) {
		if set.Plan != nil {
			r.Plan = *set.Plan
		}
		if len(set.Only) == 0 && set.Own != nil {
			r.Limits = set.Own
		}
		for _, name := range set.Only {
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
		return fmt.Sprintf("plan %s, own limits {%s}, weight %d",
			cmp.Or(r.GetPlan(), tenancy.PlanUnlimited), limitsText(r.GetLimits()), max(r.GetWeight(), 1)), nil
	})
}

// SetOrigins sets all sites whose pages may call from a browser with a tenant's
// credentials. It returns tenancy.ErrTenantNotFound if there is none.
func (c *tenantCatalog) SetOrigins(ctx context.Context, id tenancy.TenantID, origins []string) error {
	_, err := c.alter(ctx, id, func(r *internalv1.TenantRecord, _ *change) (string, error) {
		r.Origins = origins
		return "origins set: " + cmp.Or(strings.Join(origins, ", "), "none"), nil
	})
	return err
}

// SuspendTenant has a tenant's credentials refused. It returns
// tenancy.ErrTenantNotFound, or a *tenancy.WrongStateError if the tenant is being
// deleted. One that is suspended stays so.
func (c *tenantCatalog) SuspendTenant(ctx context.Context, id tenancy.TenantID) (*Tenant, error) {
	return c.alter(ctx, id, func(r *internalv1.TenantRecord, _ *change) (string, error) {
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

// ResumeTenant lets a tenant in again, also one that is being deleted while it still
// has its data. It returns tenancy.ErrTenantNotFound, or a *tenancy.WrongStateError
// once its data is being removed.
func (c *tenantCatalog) ResumeTenant(ctx context.Context, id tenancy.TenantID) (*Tenant, error) {
	return c.alter(ctx, id, func(r *internalv1.TenantRecord, t *change) (string, error) {
		if due := r.GetPurgeTimeMs(); due != 0 {
			if c.nowMS() >= due {
				return "", &tenancy.WrongStateError{What: fmt.Sprintf("the tenant %q", id), State: "being removed: its grace period is over"}
			}
			t.remove(dueKey(due, id))
		}
		r.State, r.PurgeTimeMs, r.Restore = TenantActive, 0, nil
		return "resumed", nil
	})
}

// DeleteTenant suspends a tenant until its grace period is over, and then has its
// data removed. It returns tenancy.ErrTenantNotFound, or a *tenancy.WrongStateError
// if it is being deleted already. It refuses while the only copy of a namespace may be here that moves to another cluster.
func (c *tenantCatalog) DeleteTenant(ctx context.Context, id tenancy.TenantID, grace time.Duration) (*Tenant, error) {
	return c.alter(ctx, id, func(r *internalv1.TenantRecord, t *change) (string, error) {
		if r.GetState() == TenantDeleting {
			return "", wrongState(id, r)
		}
		if err := c.moves.checkAllHandedOver(ctx, id); err != nil {
			return "", err
		}
		due := c.now().Add(grace)
		r.State, r.PurgeTimeMs = TenantDeleting, uint64(due.UnixMilli())
		t.put(dueKey(r.GetPurgeTimeMs(), id), nil)
		return "deleted; its data is removed after " + due.UTC().Format(time.RFC3339), nil
	})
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

// CreateTenant creates a tenant of the plan "unlimited" without namespaces or keys,
// for a node that is started with one. Its errors are those of one of CreateTenants.
func (c *tenantCatalog) CreateTenant(ctx context.Context, id tenancy.TenantID) error {
	return c.CreateTenants(ctx, []NewTenant{{ID: id, Plan: tenancy.PlanUnlimited}})[0].Err
}
