package catalog_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
)

// usedKeys creates up to 500 API keys for a tenant.
func usedKeys(t *testing.T, c *catalog.Catalog, tenant string, n int) (ids []string) {
	t.Helper()
	for i := range n {
		ids = append(ids, fmt.Sprintf("%s-%03d", tenant, i))
		_, err := c.CreateAPIKey(t.Context(), tenants.APIKey{ID: ids[i], Tenant: tenantID(tenant)})
		require.NoError(t, err)
	}
	return ids
}

func TestAPIKeyUseIsRecorded(t *testing.T) {
	t.Parallel()
	c, clock := newTimed(t)
	ctx := t.Context()
	newTimedTenant(t, c, "acme")
	ids := usedKeys(t, c, "acme", 250)
	require.NoError(t, c.NoteKeyUses(ctx, ids[10:240], clock.Now()))
	require.NoError(t, c.NoteKeyUses(ctx, ids[:1], clock.Now().Add(time.Minute)))
	uses, err := c.KeyUses(ctx, ids)
	require.NoError(t, err)
	require.Len(t, uses, 250)
	for i, at := range uses {
		switch {
		case i == 0:
			require.Equal(t, clock.Now().Add(time.Minute), at)
		case i >= 10 && i < 240:
			require.Equal(t, clock.Now(), at)
		default:
			require.True(t, at.IsZero(), i)
		}
	}
}

// requireUses checks that, of the API keys in ids, exactly those in want have a last-use time.
func requireUses(t *testing.T, c *catalog.Catalog, ids []string, want ...string) {
	t.Helper()
	uses, err := c.KeyUses(t.Context(), ids)
	require.NoError(t, err)
	var known []string
	for i, at := range uses {
		if !at.IsZero() {
			known = append(known, ids[i])
		}
	}
	require.Equal(t, want, known)
}

// Cleanup deletes the last-use time of a revoked API key. A gateway that has not seen the revocation may still report a use of the key,
// before or after the cleanup. Either way, the last-use time is eventually deleted.
func TestLastUseTimesOfRevokedAPIKeysAreDeleted(t *testing.T) {
	t.Parallel()
	c, clock := newTimed(t)
	ctx := t.Context()
	newTimedTenant(t, c, "acme")
	ids := usedKeys(t, c, "acme", 3)
	require.NoError(t, c.NoteKeyUses(ctx, ids, clock.Now()))
	require.NoError(t, c.RevokeAPIKey(ctx, "acme", ids[1]))
	forget := func() {
		t.Helper()
		more, err := c.ForgetKeyUses(ctx)
		require.NoError(t, err)
		require.False(t, more)
	}
	forget()
	requireUses(t, c, ids, ids...) // kept for a minute, because a gateway may still report a use of the key
	clock.move(time.Minute + time.Millisecond)
	forget()
	requireUses(t, c, ids, ids[0], ids[2])
	require.NoError(t, c.NoteKeyUses(ctx, ids[1:2], clock.Now()))
	require.NoError(t, c.NoteKeyUses(ctx, ids, clock.Now()))
	requireUses(t, c, ids, ids[0], ids[2])
	forget()
}

// Erasing a tenant deletes the last-use times of its API keys, but not those of other tenants' keys.
func TestErasingATenantDeletesTheLastUseTimesOfItsAPIKeys(t *testing.T) {
	t.Parallel()
	c, clock := newTimed(t)
	ctx := t.Context()
	newTimedTenant(t, c, "acme")
	require.NoError(t, c.CreateTenant(ctx, "other"))
	ids, others := usedKeys(t, c, "acme", 150), usedKeys(t, c, "other", 2)
	require.NoError(t, c.NoteKeyUses(ctx, append(others, ids...), clock.Now()))
	_, err := c.DeleteTenant(ctx, "acme", 0)
	require.NoError(t, err)
	for done := false; !done; {
		done, err = c.EraseTenant(ctx, "acme")
		require.NoError(t, err)
	}
	clock.move(2 * time.Minute)
	for more := true; more; {
		more, err = c.ForgetKeyUses(ctx)
		require.NoError(t, err)
	}
	requireUses(t, c, append(others, ids...), others...)
}
