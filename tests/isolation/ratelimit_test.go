package isolation

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tenancy"
)

// Each check brings its own rate, so a check with a huge rate would otherwise fill the bucket for everyone.
func TestPermissionToCheckARateLimitCannotResetIt(t *testing.T) {
	t.Parallel()
	a := newTenant(t)
	checker := a.allow(t, tenancy.Permission{Actions: tenancy.ActionRateLimitCheck}, tenancy.Permission{Actions: write, Prefix: []byte("other")})
	client, err := flotilla.New(flotilla.Config{URL: shared.node.APIURL(), APIKey: checker})
	require.NoError(t, err)
	defer client.Close()
	guarded := func(limit flotilla.RateLimit) *flotilla.RateLimitResult {
		result, err := client.Namespace("default").KV.Txn(t.Context(), flotilla.Txn{If: []flotilla.Condition{flotilla.IfRateLimit("logins", limit, 1)}})
		require.NoError(t, err)
		return result.RateLimits[0]
	}
	daily := flotilla.RateLimit{Rate: 1, Period: 24 * time.Hour}
	require.True(t, guarded(daily).Allowed)

	require.Equal(t, http.StatusOK, plain(t, http2(""), http.MethodPost, "/v1/ratelimits/logins?rate=4000000000&period=1d", checker))
	require.Greater(t, guarded(flotilla.RateLimit{Rate: 4_000_000_000, Period: 24 * time.Hour}).ResetAfter, 23*time.Hour)
	require.Greater(t, guarded(daily).RetryAfter, 23*time.Hour)
}
