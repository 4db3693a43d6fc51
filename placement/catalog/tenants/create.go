package tenants

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
)

// CreatedMax bounds the tenants of one CreateTenants.
const CreatedMax = 500

// tenantsOfChangeMax limits the tenants that one transaction creates. Each uses up to eleven operations.
const tenantsOfChangeMax = 93

// NewTenant is a tenant to create.
type NewTenant struct {
	ID          tenancy.TenantID
	Description string
	// Plan defaults to tenancy.PlanDefault.
	Plan string
	// Own overrides the plan's limits.
	Own *flotillav1.Limits
	// Weight is the tenant's relative share of a busy shard. Default 1.
	Weight uint32
	// Namespace is an optional first namespace.
	Namespace string
	// Key is an optional first API key, with ID and SecretHash set.
	Key *APIKey
	// AllowList and DeletionProtection are as in Tenant.
	AllowList          *allowlist.List
	DeletionProtection bool
}

// CreatedTenant is the result for one NewTenant.
type CreatedTenant struct {
	Tenant *Tenant
	Err    error
}

// CreateTenants creates tenants, which succeed or fail independently. Each error is a *tenancy.InvalidNameError,
// *tenancy.PlanNotFoundError, *tenancy.AlreadyExistsError, ErrNoShard or a commit error.
func (c *Registry) CreateTenants(ctx context.Context, list []NewTenant) []CreatedTenant {
	results := make([]CreatedTenant, len(list))
	var left []int
	seen := make(map[tenancy.TenantID]bool, len(list))
	for i, one := range list {
		if results[i].Err = one.check(); results[i].Err == nil && seen[one.ID] {
			results[i].Err = &tenancy.AlreadyExistsError{What: "tenant", Name: string(one.ID)}
		}
		if results[i].Err == nil {
			left = append(left, i)
		}
		seen[one.ID] = true
	}
	c.allocator.Mu.Lock()
	defer c.allocator.Mu.Unlock()
	for part := range slices.Chunk(left, tenantsOfChangeMax) {
		c.createPart(ctx, list, part, results)
	}
	return results
}

func (n *NewTenant) check() error {
	if err := tenancy.ValidateTenant(n.ID); err != nil {
		return err
	}
	if n.Namespace != "" {
		if err := tenancy.ValidateName("namespace", n.Namespace); err != nil {
			return err
		}
	}
	_, err := tenancy.PlanLimits(n.plan())
	return err
}

func (n *NewTenant) plan() string { return cmp.Or(n.Plan, tenancy.PlanDefault) }

func (n *NewTenant) describe() string {
	text := "created with the plan " + n.plan()
	if n.DeletionProtection {
		text += " and deletion protection"
	}
	return text + describeAllowList(n.AllowList)
}

// createPart creates a batch of tenants in one transaction. Existing names are rare, so it checks for them only
// after a conflict.
func (c *Registry) createPart(ctx context.Context, list []NewTenant, part []int, results []CreatedTenant) {
	err := store.RetryConflicts(ctx, func() error {
		err := c.createOnce(ctx, list, part, results)
		if !errors.Is(err, store.ErrConflict) {
			return err
		}
		var fresh []int
		for _, i := range part {
			r, readErr := c.store.ReadTenant(ctx, list[i].ID)
			switch {
			case readErr != nil:
				return readErr
			case r.Exists():
				results[i].Err = &tenancy.AlreadyExistsError{What: "tenant", Name: string(list[i].ID)}
			default:
				fresh = append(fresh, i)
			}
		}
		if part = fresh; len(part) == 0 {
			return nil
		}
		return err
	})
	for _, i := range part {
		if results[i].Tenant == nil && results[i].Err == nil {
			results[i].Err = err
		}
	}
}

func (c *Registry) createOnce(ctx context.Context, list []NewTenant, part []int, results []CreatedTenant) error {
	placer, err := c.allocator.NewPlacer(ctx)
	if err != nil {
		return err
	}
	var t store.Txn
	now := c.clock.Now()
	made := make([]*Tenant, len(part))
	for n, i := range part {
		one := &list[i]
		record := &internalv1.TenantRecord{
			CreateTimeMs: uint64(now.UnixMilli()), Plan: one.plan(), Limits: one.Own, Weight: one.Weight, Description: one.Description,
			AllowList: one.AllowList.Ranges(), DeletionProtection: one.DeletionProtection,
		}
		placer.Number(record)
		t.Expect(store.TenantKey(one.ID), 0)
		if one.Namespace != "" {
			if err := placer.Place(&t, one.ID, one.Namespace, now); err != nil {
				return err
			}
			record.Namespaces = 1
		}
		if one.Key != nil {
			key := *one.Key
			key.Tenant, key.CreateTime = one.ID, now
			PutAPIKey(ctx, &t, &key)
			record.ApiKeys = 1
		}
		t.Put(store.TenantKey(one.ID), record)
		c.audit.Add(ctx, &t, rules.RefOf(one.ID, record), string(one.ID), one.describe())
		if made[n], err = TenantOf(one.ID, record); err != nil {
			return err
		}
	}
	placer.Finish(&t)
	if err := c.store.Commit(ctx, &t); err != nil {
		return err
	}
	for n, i := range part {
		results[i].Tenant = made[n]
	}
	return nil
}
