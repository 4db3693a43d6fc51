package catalog_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/backups"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// newExported creates a tenant with the given number of API keys, and exports it.
func newExported(t *testing.T, c *catalog.Catalog, name string, keys int) *internalv1.TenantBackupState {
	t.Helper()
	ctx := t.Context()
	own := &flotillav1.Limits{KeysMax: 7}
	made := c.CreateTenants(ctx, []tenants.NewTenant{{ID: tenantID(name), Namespace: "default", Plan: tenancy.PlanFree, Own: own, Weight: 3, Description: "customer"}})
	require.NoError(t, made[0].Err)
	for i := range keys {
		_, err := c.CreateAPIKey(ctx, tenants.APIKey{ID: fmt.Sprintf("%s-%04d", name, i), Tenant: tenantID(name), SecretHash: []byte{byte(i)}, KeepsNamespaces: i == 0})
		require.NoError(t, err)
	}
	require.NoError(t, c.SetOrigins(ctx, tenantID(name), []string{"https://app.example.com"}, nil))
	require.NoError(t, c.SetIssuer(ctx, tenantID(name), &flotillav1.Issuer{Name: "ci"}, true, nil))
	state, namespaces, err := c.ExportTenant(ctx, tenantID(name))
	require.NoError(t, err)
	require.Equal(t, []string{"default"}, namespaces)
	return state
}

// erase removes a tenant permanently.
func erase(t *testing.T, c *catalog.Catalog, id tenancy.TenantID) {
	t.Helper()
	_, err := c.DeleteTenant(t.Context(), id, 0)
	require.NoError(t, err)
	for done := false; !done; {
		done, err = c.EraseTenant(t.Context(), id)
		require.NoError(t, err)
	}
}

// TestTenantRestoreStepsAreIdempotent runs each step of a tenant restore twice. The tenant stays suspended until the last step.
func TestTenantRestoreStepsAreIdempotent(t *testing.T) {
	t.Parallel()
	c, _ := newTimed(t)
	ctx := t.Context()
	const keys = 500 // more than fit in one transaction
	backup := newExported(t, c, "acme", keys)
	erase(t, c, "acme")
	restore := backups.TenantRestore{ID: "acme", Backup: backup, Digest: []byte("one"), Keys: backup.GetApiKeys()}

	_, err := c.BeginTenantRestore(ctx, restore, true)
	require.NoError(t, err)
	_, err = c.Tenant(ctx, "acme")
	require.ErrorIs(t, err, tenancy.ErrTenantNotFound, "a dry run creates no tenant")
	for range 2 {
		found, err := c.BeginTenantRestore(ctx, restore, false)
		require.NoError(t, err)
		require.Equal(t, backups.TenantFound{}, found)
		is, err := c.Tenant(ctx, "acme")
		require.NoError(t, err)
		require.Equal(t, tenants.Suspended, is.State, "a partly restored tenant is suspended")
	}
	_, _, err = c.ExportTenant(ctx, "acme")
	requireReason(t, err, flotillav1.Reason_REASON_WRONG_STATE)
	require.ErrorContains(t, err, "the tenant acme is being restored", "a partly restored tenant cannot be backed up")
	other := restore
	other.Digest = []byte("two")
	found, err := c.BeginTenantRestore(ctx, other, true)
	require.NoError(t, err)
	require.Equal(t, backups.TenantFound{Other: []byte("one"), Replaces: true}, found)
	for range 2 {
		require.NoError(t, c.EndTenantRestore(ctx, restore))
	}
	is, err := c.Tenant(ctx, "acme")
	require.NoError(t, err)
	require.Equal(t, tenants.Active, is.State)
	require.Equal(t, tenancy.PlanFree, is.Plan)
	require.EqualValues(t, 7, is.Own.GetKeysMax())
	require.Equal(t, 3, is.Weight)
	require.Equal(t, "customer", is.Description)
	require.Equal(t, []string{"https://app.example.com"}, is.Origins)
	require.EqualValues(t, keys, is.APIKeys)
	issuers, err := c.Issuers(ctx, "acme")
	require.NoError(t, err)
	require.True(t, issuers.KeepsNamespaces("ci"))
	list, err := c.ListAPIKeys(ctx, "acme")
	require.NoError(t, err)
	require.Len(t, list, keys)
	require.Equal(t, []byte{1}, list[1].SecretHash)
	require.True(t, list[0].KeepsNamespaces)
	require.False(t, list[1].KeepsNamespaces)
}

// A restore is rejected if the backup's API keys belong to another tenant, the backup is from a newer cluster, or the tenant is already
// enabled.
func TestInvalidTenantRestoresAreRejected(t *testing.T) {
	t.Parallel()
	c, _ := newTimed(t)
	ctx := t.Context()
	backup := newExported(t, c, "acme", 1)
	restore := backups.TenantRestore{ID: "acme", Backup: backup, Digest: []byte("one"), Keys: backup.GetApiKeys()}
	refused := func(want string, edit func(*backups.TenantRestore)) {
		t.Helper()
		one := restore
		one.Backup = proto.CloneOf(backup)
		edit(&one)
		_, err := c.BeginTenantRestore(ctx, one, false)
		require.ErrorContains(t, err, want)
	}
	refused("already exists and belongs to the tenant acme", func(r *backups.TenantRestore) { r.ID = "copy" })
	refused("flotilla-", func(r *backups.TenantRestore) { r.ID = "flotilla-x" })
	refused("gold", func(r *backups.TenantRestore) { r.Backup.Record.Plan = "gold" })
	refused("feature level", func(r *backups.TenantRestore) { r.Backup.Level = 1000 })

	// The tenant's namespaces are empty, so a restore may replace the tenant.
	found, err := c.BeginTenantRestore(ctx, restore, false)
	require.NoError(t, err)
	require.True(t, found.Replaces)
	_, err = c.ResumeTenant(ctx, "acme")
	require.NoError(t, err)
	err = c.EndTenantRestore(ctx, restore)
	requireReason(t, err, flotillav1.Reason_REASON_WRONG_STATE)
	require.ErrorContains(t, err, "is not being restored from this backup")
}
