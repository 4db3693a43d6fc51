package serve

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog/tenants"
)

func TestStartupBannerShowsThePlanOfTheTenant(t *testing.T) {
	t.Parallel()
	const unlimited = "acme, on the unlimited plan (change it with 'flotilla tenant set-limits acme --plan standard')"
	for plan, want := range map[string]string{"": unlimited, "unlimited": unlimited, "free": "acme, on the free plan"} {
		require.Equal(t, want, describeTenant(&tenants.Tenant{ID: "acme", Plan: plan}))
	}
}
