package serve

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/flotillakv/flotilla/ops/cli/internal/target"
	"github.com/flotillakv/flotilla/ops/node"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// tenantTimeout limits tenant creation. It allows time for a starting cluster to elect a leader.
const tenantTimeout = time.Minute

// prepareTenant creates a tenant unless it exists, and writes its tenant file.
func prepareTenant(ctx context.Context, n *node.Node, tenant tenancy.TenantID, path string) (target.TenantFile, error) {
	ctx, cancel := context.WithTimeout(ctx, tenantTimeout)
	defer cancel()
	ctx = audit.WithAct(ctx, audit.Act{Actor: "node:" + n.Name(), Procedure: "start"})
	info := target.TenantFile{
		APIURL: n.APIURL(), OpsURL: n.OpsURL(), EtcdURL: n.EtcdURL(), Tenant: string(tenant), Namespace: tenancy.DefaultNamespace,
	}
	cat := n.Catalog()
	if err := ensureNamespace(ctx, cat, tenant); err != nil {
		return info, err
	}
	key, err := usableKey(ctx, cat, path)
	if err != nil {
		return info, err
	}
	if info.APIKey = key; key == "" {
		if info.APIKey, err = createKey(ctx, cat, tenant); err != nil {
			return info, err
		}
	}
	return info, target.WriteTenantFile(path, info)
}

// keepUnknownKey copies a tenant file whose API key the cluster does not know, because prepareTenant is about to replace it. The key
// may belong to a lost cluster, and works again once that cluster's backup is restored.
func keepUnknownKey(ctx context.Context, n *node.Node, path string) error {
	ctx, cancel := context.WithTimeout(ctx, tenantTimeout)
	defer cancel()
	earlier, err := target.ReadTenantFile(path)
	if err != nil {
		return nil // a missing or damaged file has no key to keep
	}
	key, err := auth.ParseAPIKey(earlier.APIKey)
	if err != nil {
		return nil
	}
	if usable, err := usableKey(ctx, n.Catalog(), path); usable != "" || err != nil {
		return err
	}
	return target.WriteTenantFile(fmt.Sprintf("%s.%s.old", path, key.ID()), earlier)
}

// applyPlan puts a tenant on a plan, unless plan is empty. It returns the tenant's plan.
func applyPlan(ctx context.Context, n *node.Node, id tenancy.TenantID, plan string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, tenantTimeout)
	defer cancel()
	tenant, err := n.Catalog().Tenant(ctx, id)
	if err != nil {
		return "", err
	}
	if plan == "" || plan == tenant.Plan {
		return tenant.Plan, nil
	}
	ctx = audit.WithAct(ctx, audit.Act{Actor: "node:" + n.Name(), Procedure: "start"})
	_, err = n.Catalog().SetTenantLimits(ctx, id, tenants.LimitsUpdate{Plan: &plan})
	return plan, err
}

// describeTenant names a tenant's current plan for the banner, because 'tenant create' has a different default.
func describeTenant(t *tenants.Tenant) string {
	if t.Plan != "" && t.Plan != tenancy.PlanUnlimited {
		return fmt.Sprintf("%s, on the %s plan", t.ID, t.Plan)
	}
	return fmt.Sprintf("%s, on the unlimited plan (change it with 'flotilla tenant set-limits %s --plan %s')", t.ID, t.ID, tenancy.PlanDefault)
}

// ensureNamespace creates a tenant and its default namespace. It looks them up first, so that a restart succeeds even
// if the disk is full or the tenant has reached its namespace limit.
func ensureNamespace(ctx context.Context, cat *catalog.Catalog, tenant tenancy.TenantID) error {
	_, err := cat.Route(ctx, tenant, tenancy.DefaultNamespace)
	if !errors.Is(err, tenancy.ErrNamespaceNotFound) {
		return err
	}
	var exists *tenancy.AlreadyExistsError
	if err := cat.CreateTenant(ctx, tenant); err != nil && !errors.As(err, &exists) {
		return err
	}
	_, err = cat.CreateNamespaces(ctx, tenant, []string{tenancy.DefaultNamespace}, tenancy.Limits{}.WithDefaults())
	return err
}

// usableKey returns the API key from an earlier start, or "" if there is no valid key.
func usableKey(ctx context.Context, cat *catalog.Catalog, path string) (string, error) {
	earlier, err := target.ReadTenantFile(path)
	if err != nil {
		return "", nil //nolint:nilerr // a missing or damaged file is rewritten
	}
	key, err := auth.ParseAPIKey(earlier.APIKey)
	if err != nil {
		return "", nil //nolint:nilerr // likewise
	}
	record, err := cat.APIKey(ctx, key.ID())
	if errors.Is(err, tenancy.ErrUnauthenticated) {
		return "", nil
	}
	if err != nil || !key.Matches(record.SecretHash) {
		return "", err
	}
	return earlier.APIKey, nil
}

func createKey(ctx context.Context, cat *catalog.Catalog, tenant tenancy.TenantID) (string, error) {
	key, secret, err := auth.GenerateAPIKey(rand.Reader)
	if err != nil {
		return "", err
	}
	hash := key.Hash()
	_, err = cat.CreateAPIKey(ctx, tenants.APIKey{
		ID: key.ID(), Tenant: tenant, SecretHash: hash[:], Description: "first key",
	})
	return secret, err
}
