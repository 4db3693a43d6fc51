package catalog_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/backups"
	"github.com/flotillakv/flotilla/placement/catalog/etcdusers"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

func limitKey(ctx context.Context, c *catalog.Catalog, tenant tenancy.TenantID, id string, requests uint64) error {
	return errorOf(c.UpdateAPIKey(ctx, tenant, &flotillav1.UpdateAPIKeyRequest{Id: id, Limits: &flotillav1.APIKeyLimits{RequestsPerSecond: &requests}}))
}

func TestAPIKeyLimitsSurviveRotationsAndBackups(t *testing.T) {
	t.Parallel()
	c, _ := newTimed(t)
	ctx := t.Context()
	newTimedTenant(t, c, "acme")
	rotate := func(ctx context.Context, id, next string) error {
		_, _, err := c.RotateAPIKey(ctx, id, tenants.APIKey{ID: next, Tenant: "acme"}, time.Hour)
		return err
	}
	require.NoError(t, rotate(ctx, "k1", "k2"))
	require.ErrorIs(t, limitKey(ctx, c, "acme", "k1", 5), tenants.ErrLastAPIKey)
	require.NoError(t, errorOf(c.CreateAPIKey(ctx, tenants.APIKey{ID: "admin", Tenant: "acme"})))
	require.NoError(t, limitKey(ctx, c, "acme", "k1", 5))
	require.ErrorIs(t, c.RevokeAPIKey(ctx, "acme", "admin"), tenants.ErrLastAPIKey)

	stale := tenancy.NewContext(ctx, &tenancy.Principal{Tenant: "acme", KeyID: "k2"}) // this caller was authenticated before its key had limits
	require.ErrorIs(t, limitKey(stale, c, "acme", "k2", 0), tenants.ErrLimitedKey)
	require.ErrorIs(t, errorOf(c.CreateAPIKey(stale, tenants.APIKey{ID: "child", Tenant: "acme"})), tenants.ErrLimitedKey)
	require.ErrorIs(t, rotate(stale, "admin", "child"), tenants.ErrLimitedKey)
	require.NoError(t, rotate(stale, "k2", "k3"))

	backup, _, err := c.ExportTenant(ctx, "acme")
	require.NoError(t, err)
	restored, _ := newTimed(t)
	restore := backups.TenantRestore{ID: "acme", Backup: backup, Digest: []byte("digest"), Keys: backup.GetApiKeys()}
	require.NoError(t, errorOf(restored.BeginTenantRestore(ctx, restore, false)))
	require.NoError(t, restored.EndTenantRestore(ctx, restore))
	for _, id := range []string{"k1", "k2", "k3"} {
		key, err := restored.APIKey(ctx, id)
		require.NoError(t, err)
		require.Equal(t, &tenancy.KeyLimits{Origin: "k1", RequestsPerSecond: 5}, key.Limits, id)
	}
}

func TestReplacementAPIKeyOfAnEtcdUserKeepsTheLimits(t *testing.T) {
	t.Parallel()
	c, _ := newTimed(t)
	ctx := t.Context()
	require.NoError(t, c.AddEtcdUser(ctx, "app", etcdusers.Password{}, []string{"default"}))
	require.NoError(t, c.AddEtcdRole(ctx, "role"))
	require.NoError(t, c.GrantEtcdPermission(ctx, "role", &internalv1.EtcdPermission{Prefix: []byte("/app/"), Read: true}))
	require.NoError(t, c.GrantEtcdRole(ctx, "app", "role"))
	user, err := c.EtcdUser(ctx, "app")
	require.NoError(t, err)
	require.NoError(t, limitKey(ctx, c, user.ID, user.EtcdUser.GetKeyId(), 5))
	require.NoError(t, c.RevokeEtcdRole(ctx, "app", "role"))
	require.NoError(t, c.GrantEtcdRole(ctx, "app", "role"))
	keys, err := c.ListAPIKeys(ctx, user.ID)
	require.NoError(t, err)
	require.NotEqual(t, user.EtcdUser.GetKeyId(), keys[0].ID)
	require.Equal(t, "5 requests/s", keys[0].Limits.String())
}
