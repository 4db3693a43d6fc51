package catalog_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog/backups"
	"github.com/flotillakv/flotilla/placement/catalog/etcdusers"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/allowlist"
)

const deletionProtected = flotillav1.Reason_REASON_DELETION_PROTECTED

func errorOf[T any](_ T, err error) error { return err }

// Deletion protection must also block a deletion that is already in progress. The test turns it on after each deletion has read the
// records, just before that deletion commits.
func TestDeletionProtectionBlocksEveryKindOfDeletion(t *testing.T) {
	t.Parallel()
	c, h := newObserved(t)
	ctx, limits := t.Context(), tenancy.Limits{}.WithDefaults()
	require.NoError(t, c.AddEtcdUser(ctx, "acme", etcdusers.Password{}, []string{"default", "spare"}))
	addTenant(t, c, "abc")
	exported, _, err := c.ExportTenant(ctx, "abc")
	require.NoError(t, err)
	namespace := func(on bool) error { return errorOf(c.ProtectNamespace(ctx, "acme", "default", &on)) }
	tenant := func(on bool) error {
		return errorOf(c.UpdateTenant(ctx, "acme", tenants.Update{DeletionProtection: &on}))
	}
	race := func(protect func(bool) error, remove func() error) {
		t.Helper()
		h.beforeWrite.Store(new(func() { require.NoError(t, protect(true)) }))
		requireReason(t, remove(), deletionProtected)
		require.NoError(t, protect(true), "repeating it counts once")
		require.NoError(t, protect(false))
	}
	race(namespace, func() error { return c.DeleteNamespaces(ctx, "acme", []string{"spare", "default"}) })
	for _, protect := range []func(bool) error{namespace, tenant} {
		race(protect, func() error { return errorOf(c.DeleteTenant(ctx, "acme", time.Hour)) })
		race(protect, func() error { return errorOf(c.DeleteTenants(ctx, []tenancy.TenantID{"abc", "acme"}, 0)) })
		race(protect, func() error { return c.DeleteEtcdUser(ctx, "acme") })
		race(protect, func() error {
			return errorOf(c.BeginTenantRestore(ctx, backups.TenantRestore{ID: "acme", Backup: exported, Digest: []byte{1}}, false))
		})
	}
	empty := &internalv1.BackupState{State: &internalv1.NamespaceState{Revision: 1}, TimeMs: uint64(time.Now().UnixMilli())}
	restore, err := c.BeginRestore(ctx, "acme", "default", limits, empty)
	require.NoError(t, err)
	race(namespace, func() error {
		return errorOf(c.EndRestore(ctx, restore, "acme", "default", limits, backups.Restored{Backup: empty, Base: empty}))
	})
	race(namespace, func() error { return errorOf(c.Rewind(ctx, restore, "acme", "default", limits, empty, nil)) })

	require.NoError(t, c.DeleteNamespaces(ctx, "acme", []string{"spare"}), "the batch deleted nothing")
	h.beforeWrite.Store(new(func() {
		deleted, err := c.DeleteTenants(ctx, []tenancy.TenantID{"abc", "acme"}, time.Hour)
		require.NoError(t, err)
		require.Len(t, deleted, 2)
	}))
	requireReason(t, namespace(true), flotillav1.Reason_REASON_WRONG_STATE) // the deletion committed first
	requireReason(t, tenant(true), flotillav1.Reason_REASON_WRONG_STATE)
}

func TestAllowListAndDeletionProtectionSurviveRecreatingAnEtcdUser(t *testing.T) {
	t.Parallel()
	c, _ := newObserved(t)
	ctx := t.Context()
	require.NoError(t, c.AddEtcdUser(ctx, "acme", etcdusers.Password{}, []string{"default"}))
	require.NoError(t, c.AddEtcdRole(ctx, "role"))
	require.NoError(t, c.GrantEtcdPermission(ctx, "role", &internalv1.EtcdPermission{Prefix: []byte("/acme/"), Read: true}))
	require.NoError(t, c.GrantEtcdRole(ctx, "acme", "role"))
	key := func() *tenants.APIKey {
		keys, err := c.ListAPIKeys(ctx, "acme")
		require.NoError(t, err)
		require.Len(t, keys, 1)
		return keys[0]
	}
	list, err := allowlist.Parse([]string{"192.0.2.0/24"})
	require.NoError(t, err)
	first := key().ID
	require.NoError(t, c.SetAllowList(ctx, "acme", first, list, nil))
	require.NoError(t, errorOf(c.ProtectNamespace(ctx, "acme", "default", new(true))))

	require.NoError(t, c.DeleteEtcdUser(ctx, "acme")) // without protection, the empty tenant would be removed
	require.NoError(t, c.AddEtcdUser(ctx, "acme", etcdusers.Password{}, []string{"default"}))
	require.NoError(t, c.GrantEtcdRole(ctx, "acme", "role"))
	require.NoError(t, c.SetEtcdPassword(ctx, "acme", etcdusers.Password{Salt: []byte{1}, SecretHash: []byte{2}}))
	require.NotEqual(t, first, key().ID)
	require.Equal(t, list, key().AllowList)
}

// When a tenant's move to another cluster is retried, the tenant is exported again, and the new backup has a different digest. The new
// backup must be able to replace the partly restored tenant, even if that tenant has deletion protection.
func TestDeletionProtectionAllowsRetryingAnInterruptedRestore(t *testing.T) {
	t.Parallel()
	c, _ := newObserved(t)
	ctx := t.Context()
	addTenant(t, c, "source")
	require.NoError(t, errorOf(c.UpdateTenant(ctx, "source", tenants.Update{DeletionProtection: new(true)})))
	exported, _, err := c.ExportTenant(ctx, "source")
	require.NoError(t, err)
	require.NoError(t, errorOf(c.BeginTenantRestore(ctx, backups.TenantRestore{ID: "copy", Backup: exported, Digest: []byte{1}}, false)))

	again := backups.TenantRestore{ID: "copy", Backup: exported, Digest: []byte{2}}
	found, err := c.BeginTenantRestore(ctx, again, true)
	require.NoError(t, err)
	require.True(t, found.Replaces)
	require.NoError(t, errorOf(c.BeginTenantRestore(ctx, again, false)))
	require.NoError(t, c.EndTenantRestore(ctx, again))
	requireReason(t, errorOf(c.DeleteTenant(ctx, "copy", time.Hour)), deletionProtected)
}

// An API key cannot widen its own IP allow list. Here, the list is narrowed after the key's request has read the old list, but before
// that request commits.
func TestAPIKeyCannotWidenItsOwnAllowList(t *testing.T) {
	t.Parallel()
	c, h := newObserved(t)
	ctx := t.Context()
	addTenant(t, c, "acme")
	require.NoError(t, errorOf(c.CreateAPIKey(ctx, tenants.APIKey{ID: "key", Tenant: "acme"})))
	wide, err := allowlist.Parse([]string{"192.0.0.0/8"})
	require.NoError(t, err)
	narrow, err := allowlist.Parse([]string{"192.0.2.1"})
	require.NoError(t, err)
	h.beforeWrite.Store(new(func() { require.NoError(t, c.SetAllowList(ctx, "acme", "key", narrow, nil)) }))
	require.ErrorIs(t, c.NarrowAllowList(ctx, "acme", "key", wide, nil), tenants.ErrWiderAccess)
	stored, err := c.AllowList(ctx, "acme", "key")
	require.NoError(t, err)
	require.Equal(t, narrow.Ranges(), stored)
}
