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

// TenantPlan describes how a tenant will be restored.
type TenantPlan struct {
	// Tenant is the name of the restored tenant.
	Tenant string
	// Set is its backup.
	Set *Found
	// Replaces means that an empty tenant with this name exists.
	Replaces bool
	// NewKey means that one new API key replaces the tenant's old keys.
	NewKey bool
	// Restored is the sorted list of namespaces that an earlier run restored.
	Restored []string
	// Done means that the tenant was already restored from this set and activated. It is left unchanged.
	Done bool
	// Gaps lists what the tenant's backup lacks, and what is restored instead. The caller must check for lost data.
	Gaps []Gap

	state []byte
	// batched means that the tenant is small and new, so it can be restored in a batch.
	batched bool
	// key and keyText are the new API key, from the first attempt to install it until it is reported.
	key     *adminv1.NewAPIKey
	keyText string
}

// Missing returns the number of namespaces left to restore.
func (p *TenantPlan) Missing() int { return max(len(p.Set.Members)-len(p.Restored), 0) }

// PlanTenant plans the restore of a tenant, without changing anything. It fails if the restore would be
// rejected.
func (c *Copier) PlanTenant(ctx context.Context, set *Found, tenant string, newKey bool) (*TenantPlan, error) {
	there, err := foldersOf(ctx, c.Place)
	if err != nil {
		return nil, err
	}
	filler := c.newGapFiller(ctx, set.Cluster())
	filled, gaps, err := filler.fill(ctx, set)
	if err != nil {
		return nil, err
	}
	plan, err := c.planTenant(ctx, filled, there, tenant, newKey)
	if err != nil {
		return nil, err
	}
	return plan, plan.setGaps(ctx, filler, filled, gaps)
}

// setGaps stores the gaps of the set that the plan was made for, unless it resumes the restore of another set.
func (p *TenantPlan) setGaps(ctx context.Context, filler *gapFiller, planned *Found, gaps []Gap) (err error) {
	if p.Gaps = gaps; p.Set != planned {
		p.Set, p.Gaps, err = filler.fill(ctx, p.Set)
	}
	return err
}

// foldersOf returns the set of folders in a location.
func foldersOf(ctx context.Context, place Place) (map[string]bool, error) {
	folders, err := place.Folders(ctx)
	there := make(map[string]bool, len(folders))
	for _, folder := range folders {
		there[folder] = true
	}
	return there, err
}

func (c *Copier) planTenant(ctx context.Context, set *Found, there map[string]bool, tenant string, newKey bool) (*TenantPlan, error) {
	if err := checkMembers(set, there); err != nil {
		return nil, err
	}
	state, err := c.stateOf(ctx, set)
	if err != nil {
		return nil, err
	}
	found, err := retry(ctx, c, c.Cluster.BeginTenantRestore, &adminv1.BeginTenantRestoreRequest{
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

// errOtherBackup prevents a restore from mixing two backups.
var errOtherBackup = connect.NewError(connect.CodeFailedPrecondition,
	errors.New("it is being restored from another backup: specify that backup to resume, or delete the tenant"))

// setWith returns a readable set of the same tenant whose state has the given digest, or nil.
func (c *Copier) setWith(ctx context.Context, like *Found, there map[string]bool, digest []byte) (*Found, error) {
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

// checkMembers checks that all members of a set exist.
func checkMembers(set *Found, there map[string]bool) error {
	for _, member := range set.Members {
		if !there[member] && !strings.Contains(member, "/") { // a name with a slash is in a pack
			return isMissing(member, set)
		}
	}
	return nil
}

// rejectedShownMax limits the rejected tenants listed in an error.
const rejectedShownMax = 20

// PlanCluster plans the restore of every tenant in a set. Its error lists the tenants that would be rejected. It also
// returns the gaps that are whole tenants.
func (c *Copier) PlanCluster(ctx context.Context, set *Found, newKeys bool) ([]*TenantPlan, []Gap, error) {
	filler := c.newGapFiller(ctx, set.Cluster())
	gaps, err := filler.missingTenants(ctx, set)
	if err != nil {
		return nil, nil, err
	}
	members := slices.Clone(set.Members)
	for _, gap := range gaps {
		if !gap.Lost() {
			members = append(members, gap.Folder)
		}
	}
	plans, err := c.planCluster(ctx, set, members, filler, newKeys)
	for _, plan := range plans {
		if plan != nil && slices.Contains(set.Stale, plan.Tenant) {
			gaps = append(gaps, Gap{Name: plan.Tenant, Folder: plan.Set.Folder, Time: plan.Set.Time})
		}
	}
	return plans, gaps, err
}

func (c *Copier) planCluster(ctx context.Context, set *Found, members []string, filler *gapFiller, newKeys bool) ([]*TenantPlan, error) {
	there, err := foldersOf(ctx, c.Place)
	if err != nil {
		return nil, err
	}
	if err := checkMembers(set, there); err != nil {
		return nil, err
	}
	names, open := members, func(ctx context.Context, folder string) (*Found, error) { return set.member(ctx, c.Place, folder) }
	if set.Packed != nil {
		reader := c.newPackReader()
		open = func(ctx context.Context, tenant string) (*Found, error) { return reader.tenant(ctx, set, tenant) }
		if names, err = reader.tenants(ctx, set); err != nil {
			return nil, err
		}
	}
	plans, rejected := make([]*TenantPlan, len(names)), make([]error, len(names))
	pool := newPool(c, 0)
	step := 1
	if set.Packed != nil {
		step = batchTenants
	}
	err = each(ctx, slices.Collect(slices.Chunk(names, step)), func(ctx context.Context, n int, part []string) error {
		pool.mu.Lock() // serializes the callbacks
		c.progress(uint64(n*step), uint64(len(names)), "tenants checked")
		pool.mu.Unlock()
		return pool.work(ctx, func(c *Copier) (err error) {
			tenants, gaps := make([]*Found, len(part)), make([][]Gap, len(part))
			for i, name := range part {
				if tenants[i], err = open(ctx, name); err != nil {
					return err
				}
				tenants[i].Newest = set.Newest
				if tenants[i], gaps[i], err = filler.fill(ctx, tenants[i]); err != nil {
					return err
				}
			}
			err = c.planTenants(ctx, tenants, there, newKeys, plans[n*step:], rejected[n*step:])
			for i, plan := range plans[n*step:][:len(part)] {
				if plan != nil && err == nil {
					err = plan.setGaps(ctx, filler, tenants[i], gaps[i])
				}
			}
			return err
		})
	})
	rejected = slices.DeleteFunc(rejected, func(err error) bool { return err == nil })
	if more := len(rejected) - rejectedShownMax; more > 0 {
		rejected = append(rejected[:rejectedShownMax], fmt.Errorf("and %d more", more))
	}
	return plans, errors.Join(err, errors.Join(rejected...))
}

// planTenants stores each tenant's plan in plans, or the reason why it cannot be restored in rejected.
func (c *Copier) planTenants(ctx context.Context, sets []*Found, there map[string]bool, newKeys bool, plans []*TenantPlan, rejected []error) error {
	batched, err := c.planBatch(ctx, sets, newKeys)
	if err != nil {
		return err
	}
	for i, set := range sets {
		if plans[i] = batched[set.Tenant]; plans[i] != nil {
			continue
		}
		plans[i], err = c.planTenant(ctx, set, there, set.Tenant, newKeys)
		if code := connect.CodeOf(err); code == connect.CodeAlreadyExists || code == connect.CodeFailedPrecondition {
			rejected[i] = err
		} else if err != nil {
			return err
		}
	}
	return nil
}

// RestoredTenant is the result of a TenantPlan.
type RestoredTenant struct {
	// Tenant is its name.
	Tenant string
	// Namespaces is the number of namespaces restored.
	Namespaces int
	// APIKey is the new API key, or empty if the old keys were restored.
	APIKey string
}

// RestoreTenants restores and activates each tenant, and then calls report immediately, because a new key cannot be
// retrieved later. Calls of report are serialized. After a failure, the next plan finds the partly restored tenants,
// and the caller must save the UnconfirmedAPIKey of each plan.
func (c *Copier) RestoreTenants(ctx context.Context, plans []*TenantPlan, report func(RestoredTenant)) error {
	missing := 0
	for _, plan := range plans {
		missing += plan.Missing()
	}
	pool := newPool(c, uint64(missing))
	done := func(plan *TenantPlan, apiKey string) {
		pool.mu.Lock() // serializes the callbacks
		defer pool.mu.Unlock()
		report(RestoredTenant{Tenant: plan.Tenant, Namespaces: len(plan.Set.Members), APIKey: apiKey})
		plan.key, plan.keyText = nil, ""
	}
	return each(ctx, batchesOf(plans), func(ctx context.Context, _ int, left []*TenantPlan) (err error) {
		for sent := 0; len(left) > 0 && len(left) != sent && left[0].batched; { // while the calls make progress
			sent = len(left)
			if left, err = pool.restoreBatch(ctx, left, done); err != nil {
				return err
			}
		}
		for _, plan := range left {
			apiKey, err := pool.restoreTenant(ctx, plan)
			if err != nil {
				return err
			}
			done(plan, apiKey)
		}
		return nil
	})
}

// restoreTenant restores a tenant, and returns its new API key, if any.
func (c *pool) restoreTenant(ctx context.Context, plan *TenantPlan) (apiKey string, err error) {
	err = c.work(ctx, func(c *Copier) error {
		found, err := retry(ctx, c, c.Cluster.BeginTenantRestore, &adminv1.BeginTenantRestoreRequest{
			Tenant: plan.Tenant, State: plan.state, NewApiKey: plan.NewKey,
		})
		if plan.batched && found.GetDone() { // a batch's response was lost, or another restore is running
			return errors.New("it was restored in the meantime: run the restore again to continue")
		}
		return err
	})
	if err != nil {
		return "", &MemberError{Member: plan.Tenant, Err: err}
	}
	return c.completeTenant(ctx, plan)
}

// completeTenant restores a tenant's namespaces, and activates it.
func (c *pool) completeTenant(ctx context.Context, plan *TenantPlan) (apiKey string, err error) {
	err = each(ctx, plan.Set.Members, func(ctx context.Context, _ int, folder string) error {
		return c.restoreNamespace(ctx, plan, folder)
	})
	if err != nil {
		return "", err
	}
	end := &adminv1.EndTenantRestoreRequest{Tenant: plan.Tenant, State: plan.state}
	if end.NewApiKey, apiKey, err = plan.keyToInstall(); err != nil {
		return "", err
	}
	err = c.work(ctx, func(c *Copier) error {
		_, err := retry(ctx, c, c.Cluster.EndTenantRestore, end)
		return err
	})
	if err != nil {
		return "", &MemberError{Member: plan.Tenant, Err: err}
	}
	return apiKey, nil
}

// UnconfirmedAPIKey returns the new API key that a failed RestoreTenants may have installed without reporting it, or "".
// The key is valid if the next plan finds that the tenant is Done.
func (p *TenantPlan) UnconfirmedAPIKey() string { return p.keyText }

// keyToInstall is newAPIKey, but returns the same key for every attempt, because any of them may have been applied.
func (p *TenantPlan) keyToInstall() (_ *adminv1.NewAPIKey, _ string, err error) {
	if p.key == nil {
		p.key, p.keyText, err = p.newAPIKey()
	}
	return p.key, p.keyText, err
}

// newAPIKey generates an API key and its text, if the plan requires a new key.
func (p *TenantPlan) newAPIKey() (*adminv1.NewAPIKey, string, error) {
	if !p.NewKey {
		return nil, "", nil
	}
	key, text, err := auth.GenerateAPIKey(rand.Reader)
	if err != nil {
		return nil, "", err
	}
	hash := key.Hash()
	return &adminv1.NewAPIKey{Id: key.ID(), SecretHash: hash[:]}, text, nil
}

// restoreNamespace restores a member of a tenant's set, unless an earlier run has.
func (c *pool) restoreNamespace(ctx context.Context, plan *TenantPlan, folder string) error {
	return c.work(ctx, func(one *Copier) error {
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

// RestoreOperators restores the operators of a cluster set, and returns the names that were already taken.
func (c *Copier) RestoreOperators(ctx context.Context, set *Found) (taken []string, err error) {
	state, err := c.stateOf(ctx, set)
	if err != nil {
		return nil, err
	}
	restored, err := retry(ctx, c, c.Cluster.RestoreOperators, &adminv1.RestoreOperatorsRequest{State: state})
	if err != nil {
		return nil, fmt.Errorf("restore the operators: %w", err)
	}
	return restored.GetTaken(), nil
}
