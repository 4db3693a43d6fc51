package catalog_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

func TestSettingSomeLimitsLeavesOthersUnchanged(t *testing.T) {
	t.Parallel()
	c, _ := newTimed(t)
	newTimedTenant(t, c, "acme")
	set := func(own *flotillav1.Limits, only string) (*tenants.Tenant, error) {
		return c.SetTenantLimits(t.Context(), "acme", tenants.LimitsUpdate{Own: own}, only)
	}
	_, err := set(&flotillav1.Limits{KeysMax: 7}, "keys_max")
	require.NoError(t, err)
	tenant, err := set(&flotillav1.Limits{KeysMax: 1, LeasesMax: 8}, "leases_max")
	require.NoError(t, err)
	require.Equal(t, []uint64{7, 8}, []uint64{tenant.Own.GetKeysMax(), tenant.Own.GetLeasesMax()})
	_, err = set(nil, "unknown")
	require.ErrorContains(t, err, "unknown limit")
}
