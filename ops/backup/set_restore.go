package backup

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"connectrpc.com/connect"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// TenantPlan is a tenant to make from its set.
type TenantPlan struct {
	// Tenant is the name that it gets.
	Tenant string
	// Set is its backup.
	Set *Found
	// Replaces says that there is a tenant of the name, which has nothing.
	Replaces bool
	// NewKey says that it gets a new API key in place of those that it had.
	NewKey bool
	// Restored are its namespaces that an earlier run has restored, in order.
	Restored []string
	// Done says that it was restored from this set before, and let in. It stays as it is now.
	Done bool

	state []byte
}

// Missing is how many namespaces are to be restored.
func (p *TenantPlan) Missing() int { return max(len(p.Set.Members)-len(p.Restored), 0) }

// PlanTenant looks at what there is of a tenant that is to be made from a set, and changes nothing. Its error says why it would be
// refused.
func (c *Carrier) PlanTenant(ctx context.Context, set *Found, tenant string, newKey bool) (*TenantPlan, error) {
	there, err := foldersOf(ctx, c.Place)
	if err != nil {
		return nil, err
	}
	return c.planTenant(ctx, set, there, tenant, newKey)
}

// foldersOf are the folders of a place, to look them up.
func foldersOf(ctx context.Context, place Place) (map[string]bool, error) {
	folders, err := place.Folders(ctx)
	there := make(map[string]bool, len(folders))
	for _, folder := range folders {
		there[folder] = true
	}
	return there, err
}

func (c *Carrier) planTenant(ctx context.Context, set *Found, there map[string]bool, tenant string, newKey bool) (*TenantPlan, error) {
	if err := checkMembers(set, there); err != nil {
		return nil, err
	}
	state, err := c.stateOf(ctx, set)
	if err != nil {
		return nil, err
	}
	found, err := goOn(ctx, c, c.Cluster.BeginTenantRestore, &adminv1.BeginTenantRestoreRequest{
		Tenant: tenant, State: state, NewApiKey: newKey, DryRun: true,
	})
	if err != nil {
		return nil, &MemberError{Member: tenant, Err: err}
	}
	if other := found.GetOtherBackup(); len(other) > 0 {
		if set.Newest {
			if begun, err := c.setWith(ctx, set, there, other); begun != nil || err != nil {
				if err != nil {
					return nil, err
				}
				return c.planTenant(ctx, begun, there, tenant, newKey)
			}
		}
		if !found.GetReplaces() {
			return nil, &MemberError{Member: tenant, Err: errOtherBackup}
		}
	}
	return &TenantPlan{
		Tenant: tenant, Set: set, Replaces: found.GetReplaces(), NewKey: newKey, Restored: found.GetNamespaces(), Done: found.GetDone(),
		state: state,
	}, nil
}

// errOtherBackup refuses to restore a tenant from two backups.
var errOtherBackup = connect.NewError(connect.CodeFailedPrecondition,
	errors.New("it is being restored from another backup: specify that backup to resume, or delete the tenant"))

// setWith finds the set of the same tenant whose state has a digest; nil if there is none that can be read.
func (c *Carrier) setWith(ctx context.Context, like *Found, there map[string]bool, digest []byte) (*Found, error) {
	reader := c.newPackReader()
	for _, folder := range slices.Backward(slices.Sorted(maps.Keys(there))) {
		if name := nameOf(folder); name != like.Tenant && name != clusterName {
			continue
		}
		m, err := Open(ctx, c.Place, folder)
		set := &Found{Folder: folder, Manifest: m}
		if err == nil && m.Packed != nil {
			set, err = reader.tenant(ctx, set, like.Tenant)
		}
		var state []byte
		if err == nil && set != nil {
			state, err = c.stateOf(ctx, set)
		}
		if _, unusable := errors.AsType[*StoreError](err); unusable || ctx.Err() != nil {
			return nil, err
		}
		if sum := sha256.Sum256(state); err == nil && bytes.Equal(sum[:], digest) {
			return set, nil
		}
	}
	return nil, nil
}

// checkMembers looks whether all members of a set are there.
func checkMembers(set *Found, there map[string]bool) error {
	for _, member := range set.Members {
		if !there[member] && !strings.Contains(member, "/") { // else it lies in a pack
			return isMissing(member, set)
		}
	}
	return nil
}

// refusedShown is how many refused tenants are told of, at most.
const refusedShown = 20

// PlanCluster looks at what there is of the tenants of a set. Its error names those that would be refused.
func (c *Carrier) PlanCluster(ctx context.Context, set *Found, newKeys bool) ([]*TenantPlan, error) {
	there, err := foldersOf(ctx, c.Place)
	if err != nil {
		return nil, err
	}
	if err := checkMembers(set, there); err != nil {
		return nil, err
	}
	names, open := set.Members, func(ctx context.Context, folder string) (*Found, error) { return set.member(ctx, c.Place, folder) }
	if set.Packed != nil {
		reader := c.newPackReader()
		open = func(ctx context.Context, tenant string) (*Found, error) { return reader.tenant(ctx, set, tenant) }
		if names, err = reader.tenants(ctx, set); err != nil {
			return nil, err
		}
	}
	plans, refused := make([]*TenantPlan, len(names)), make([]error, len(names))
	crew := newCrew(c, 0)
	err = each(ctx, names, func(ctx context.Context, i int, name string) error {
		crew.mu.Lock() // as progress is told
		c.progress(uint64(i), uint64(len(names)), "tenants checked")
		crew.mu.Unlock()
		return crew.work(ctx, func(c *Carrier) error {
			tenant, err := open(ctx, name)
			if err != nil {
				return err
			}
			tenant.Newest = set.Newest
			plans[i], err = c.planTenant(ctx, tenant, there, tenant.Tenant, newKeys)
			if code := connect.CodeOf(err); code == connect.CodeAlreadyExists || code == connect.CodeFailedPrecondition {
				refused[i], err = err, nil // it is told with the others
			}
			return err
		})
	})
	refused = slices.DeleteFunc(refused, func(err error) bool { return err == nil })
	if more := len(refused) - refusedShown; more > 0 {
		refused = append(refused[:refusedShown], fmt.Errorf("and %d more", more))
	}
	return plans, errors.Join(err, errors.Join(refused...))
}

// RestoredTenant is what became of a TenantPlan.
type RestoredTenant struct {
	// Tenant is its name.
	Tenant string
	// Namespaces is how many it has of the backup.
	Namespaces int
	// APIKey is its new API key; empty if those that it had work again.
	APIKey string
}

// RestoreTenants makes tenants. Each is let in once all of it is there, and told at once, one after the other: nobody else has its new
// key. What there is of others when it fails is found by the next plan.
func (c *Carrier) RestoreTenants(ctx context.Context, plans []*TenantPlan, tell func(RestoredTenant)) error {
	missing := 0
	for _, plan := range plans {
		missing += plan.Missing()
	}
	crew := newCrew(c, uint64(missing))
	return each(ctx, plans, func(ctx context.Context, _ int, plan *TenantPlan) error {
		key, err := crew.restoreTenant(ctx, plan)
		if err == nil {
			crew.mu.Lock() // as progress is told
			defer crew.mu.Unlock()
			tell(RestoredTenant{Tenant: plan.Tenant, Namespaces: len(plan.Set.Members), APIKey: key})
		}
		return err
	})
}

// restoreTenant makes a tenant, and returns its new API key if it has one.
func (c *crew) restoreTenant(ctx context.Context, plan *TenantPlan) (apiKey string, err error) {
	err = c.work(ctx, func(c *Carrier) error {
		_, err := goOn(ctx, c, c.Cluster.BeginTenantRestore, &adminv1.BeginTenantRestoreRequest{
			Tenant: plan.Tenant, State: plan.state, NewApiKey: plan.NewKey,
		})
		return err
	})
	if err != nil {
		return "", &MemberError{Member: plan.Tenant, Err: err}
	}
	err = each(ctx, plan.Set.Members, func(ctx context.Context, _ int, folder string) error {
		return c.restoreNamespace(ctx, plan, folder)
	})
	if err != nil {
		return "", err
	}
	end := &adminv1.EndTenantRestoreRequest{Tenant: plan.Tenant, State: plan.state}
	if plan.NewKey {
		key, text, err := auth.GenerateAPIKey(rand.Reader)
		if err != nil {
			return "", err
		}
		hash := key.Hash()
		end.NewApiKey, apiKey = &adminv1.NewAPIKey{Id: key.ID(), SecretHash: hash[:]}, text
	}
	err = c.work(ctx, func(c *Carrier) error {
		_, err := goOn(ctx, c, c.Cluster.EndTenantRestore, end)
		return err
	})
	if err != nil {
		return "", &MemberError{Member: plan.Tenant, Err: err}
	}
	return apiKey, nil
}

// restoreNamespace restores a member of a tenant's set, unless an earlier run has.
func (c *crew) restoreNamespace(ctx context.Context, plan *TenantPlan, folder string) error {
	return c.work(ctx, func(one *Carrier) error {
		m, err := plan.Set.member(ctx, one.Place, folder)
		if err != nil {
			return err
		}
		if _, restored := slices.BinarySearch(plan.Restored, m.Namespace); restored {
			return nil
		}
		if _, err := one.Restore(ctx, m, plan.Tenant, m.Namespace); err != nil {
			return &MemberError{Member: plan.Tenant + "/" + m.Namespace, Err: err}
		}
		c.progress(1, 0, "bytes")
		return nil
	})
}

// RestoreOperators has the operators of a cluster's set work again. Those whose names others have are returned.
func (c *Carrier) RestoreOperators(ctx context.Context, set *Found) (taken []string, err error) {
	state, err := c.stateOf(ctx, set)
	if err != nil {
		return nil, err
	}
	restored, err := goOn(ctx, c, c.Cluster.RestoreOperators, &adminv1.RestoreOperatorsRequest{State: state})
	if err != nil {
		return nil, fmt.Errorf("restore the operators: %w", err)
	}
	return restored.GetTaken(), nil
}
