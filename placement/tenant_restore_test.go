package placement

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog/backups"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// When a tenant restore is restarted, it finds out which namespaces have already been restored. It never replaces a namespace
// that has data.
func TestInterruptedTenantRestoreCanBeResumed(t *testing.T) {
	t.Parallel()
	b := newMoverBench(t)
	ctx := t.Context()
	b.write("key")
	saved := b.save("live")
	backup, _, err := b.ExportTenant(ctx, "acme")
	require.NoError(t, err)
	restore := backups.TenantRestore{ID: "acme", Backup: backup, Digest: []byte("one"), Keys: backup.GetApiKeys()}
	_, err = b.BeginTenantRestore(ctx, restore, false)
	requireReason(t, err, flotillav1.Reason_REASON_ALREADY_EXISTS)
	require.ErrorContains(t, err, "acme/live already exists and is not empty")

	_, err = b.DeleteTenant(ctx, "acme", 0)
	require.NoError(t, err)
	_, err = b.BeginTenantRestore(ctx, restore, false)
	require.ErrorContains(t, err, "is being deleted")
	for done := false; !done; {
		done, err = b.EraseTenant(ctx, "acme")
		require.NoError(t, err)
	}

	_, err = b.BeginTenantRestore(ctx, restore, false)
	require.NoError(t, err)
	require.NoError(t, b.load(saved, "live"))
	for _, dryRun := range []bool{true, false} {
		found, err := b.BeginTenantRestore(ctx, restore, dryRun)
		require.NoError(t, err)
		require.Equal(t, backups.TenantFound{Namespaces: []string{"live"}}, found)
	}

	is, err := b.Tenant(ctx, "acme")
	require.NoError(t, err)
	require.True(t, is.Restoring)
	fewer := tenancy.Limits{NamespacesMax: 1}.WithDefaults()
	_, err = b.BeginRestore(ctx, "acme", "second", fewer, saved.state)
	require.NoError(t, err, "a limit that was lowered later does not block the restore")
	require.NoError(t, b.EndTenantRestore(ctx, restore))

	_, err = b.BeginRestore(ctx, "acme", "second", fewer, saved.state)
	require.ErrorAs(t, err, new(*tenancy.QuotaError))
	require.Positive(t, b.countOf("live"))
	found, err := b.BeginTenantRestore(ctx, restore, false)
	require.NoError(t, err)
	require.Equal(t, backups.TenantFound{Done: true}, found, "a completed restore is not repeated")

	other := restore
	other.Digest = []byte("two")
	_, err = b.BeginTenantRestore(ctx, other, false)
	requireReason(t, err, flotillav1.Reason_REASON_ALREADY_EXISTS)
	require.ErrorContains(t, err, "acme/live already exists and is not empty")
}
