package backup

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// Restoring a tenant by itself requires six calls and nine sequential writes. New tenants whose data is stored in
// packs are therefore restored in batches. Other tenants are restored one by one.

const (
	// batchTenants is about how many tenants with one namespace and API key fit in a catalog transaction.
	batchTenants = 75
	// batchNamespaces and batchBytes limit the data in one call.
	batchNamespaces = 100
	batchBytes      = 2 * restorePartBytes
)

// planBatch plans the restore of the small tenants among sets. Tenants that need planTenant are not in the result.
func (c *Copier) planBatch(ctx context.Context, sets []*Found, newKeys bool) (map[string]*TenantPlan, error) {
	req := &adminv1.RestoreTenantsRequest{DryRun: true}
	plans, size := make(map[string]*TenantPlan), 0
	for _, set := range sets {
		if !set.isSmall() || size > batchBytes {
			continue
		}
		plan := &TenantPlan{Tenant: set.Tenant, Set: set, NewKey: newKeys, state: set.unpacked.record.GetState(), batched: true}
		key, _, err := plan.newAPIKey()
		if err != nil {
			return nil, err
		}
		plans[plan.Tenant], size = plan, size+len(plan.state)
		req.Tenants = append(req.Tenants, &adminv1.TenantBackup{Tenant: plan.Tenant, State: plan.state, NewApiKey: key})
	}
	response, err := c.sendBatch(ctx, req)
	if err != nil && (isTransient(err) || ctx.Err() != nil) { // planTenant reports other errors, with the tenant's name
		return nil, err
	}
	for name, plan := range plans {
		if plan.Done = slices.Contains(response.GetRestored(), name); !plan.Done && !slices.Contains(response.GetPending(), name) {
			delete(plans, name)
		}
	}
	return plans, nil
}

// isSmall reports whether a tenant's set is stored entirely in packs, and fits in one call.
func (b *Found) isSmall() bool {
	return b.unpacked != nil && b.unpacked.bytes <= batchBytes && len(b.Members) <= batchNamespaces &&
		!slices.ContainsFunc(b.Members, func(member string) bool { return !strings.Contains(member, "/") })
}

// sendBatch calls RestoreTenants.
func (c *Copier) sendBatch(ctx context.Context, req *adminv1.RestoreTenantsRequest) (*adminv1.RestoreTenantsResponse, error) {
	if len(req.GetTenants()) == 0 {
		return &adminv1.RestoreTenantsResponse{}, nil
	}
	return retry(ctx, c, func(ctx context.Context, req *adminv1.RestoreTenantsRequest) (*adminv1.RestoreTenantsResponse, error) {
		// Canceling a call in flight could install new API keys that are never reported.
		if deadline, ok := ctx.Deadline(); ok && ctx.Err() == nil && !req.GetDryRun() {
			uninterrupted, cancel := context.WithDeadline(context.WithoutCancel(ctx), deadline)
			defer cancel()
			return c.Cluster.RestoreTenants(uninterrupted, req)
		}
		return c.Cluster.RestoreTenants(ctx, req)
	}, req)
}

// batchesOf groups plans into calls. A tenant that cannot be batched has a group of its own.
func batchesOf(plans []*TenantPlan) (batches [][]*TenantPlan) {
	open, namespaces, size := -1, 0, 0
	for _, plan := range plans {
		if !plan.batched {
			batches = append(batches, []*TenantPlan{plan})
			continue
		}
		namespaces, size = namespaces+len(plan.Set.Members), size+plan.Set.unpacked.bytes
		if open < 0 || len(batches[open]) == batchTenants || namespaces > batchNamespaces || size > batchBytes {
			open, namespaces, size = len(batches), len(plan.Set.Members), plan.Set.unpacked.bytes
			batches = append(batches, nil)
		}
		batches[open] = append(batches[open], plan)
	}
	return batches
}

// restoreBatch restores and reports small tenants. It returns the plans that the cluster did not accept.
func (c *pool) restoreBatch(ctx context.Context, plans []*TenantPlan, report func(plan *TenantPlan, apiKey string)) (left []*TenantPlan, err error) {
	err = c.work(ctx, func(one *Copier) error {
		req, apiKeys := &adminv1.RestoreTenantsRequest{}, make([]string, len(plans))
		for i, plan := range plans {
			tenant, apiKey, err := plan.read(ctx)
			if err != nil {
				return err
			}
			for _, namespace := range tenant.GetNamespaces() {
				one.notePushTargets(namespace.GetRows())
			}
			req.Tenants, apiKeys[i] = append(req.Tenants, tenant), apiKey
		}
		if err := one.pace(ctx, proto.Size(req)); err != nil {
			return err
		}
		response, err := one.sendBatch(ctx, req)
		if err != nil {
			return &MemberError{Member: plans[0].Tenant + " to " + plans[len(plans)-1].Tenant, Err: err}
		}
		var namespaces, size int
		for i, plan := range plans {
			if !slices.Contains(response.GetRestored(), plan.Tenant) {
				left = append(left, plan)
				continue
			}
			report(plan, apiKeys[i])
			namespaces, size = namespaces+len(plan.Set.Members), size+plan.Set.unpacked.bytes
		}
		c.progress(uint64(namespaces), uint64(size), "bytes")
		return nil
	})
	return left, err
}

// read returns the backup of a small tenant, and its new API key, if any.
func (p *TenantPlan) read(ctx context.Context) (tenant *adminv1.TenantBackup, apiKey string, err error) {
	tenant = &adminv1.TenantBackup{Tenant: p.Tenant, State: p.state}
	for _, member := range p.Set.Members {
		from := cmp.Or(p.Set.borrowed[member], p.Set.unpacked)
		record, err := from.reader.record(ctx, from.in, namespacePacks, member)
		if err != nil {
			return nil, "", err
		}
		_, name, _ := strings.Cut(member, "/")
		tenant.Namespaces = append(tenant.Namespaces, &adminv1.NamespaceBackup{Name: name, State: record.GetState(), Rows: record.GetRows()})
	}
	tenant.NewApiKey, apiKey, err = p.keyToInstall()
	return tenant, apiKey, err
}
