package provider

import (
	"testing"
	"time"

	"github.com/hashicorp/terraform-plugin-framework/types"
	"github.com/stretchr/testify/require"
)

func fromNow(d time.Duration) types.String {
	return types.StringValue(time.Now().Add(d).Format(time.RFC3339))
}

func TestAPIKeyExpiryInThePastIsRejectedOnlyIfItWasChanged(t *testing.T) {
	prior := apiKey{ExpiresAt: fromNow(-time.Hour)}
	planned := prior
	planned.Description = "expired"
	require.NoError(t, planned.check(t.Context(), nil, &prior))
	require.NoError(t, planned.check(t.Context(), nil, nil))
	planned.ExpiresAt = fromNow(-2 * time.Hour)
	require.ErrorContains(t, planned.check(t.Context(), nil, &prior), "expires_at")
}

func TestScheduleThatWillNeverRunIsValidOnlyIfItAlreadyExists(t *testing.T) {
	past, daily := fromNow(-time.Hour), types.StringValue("1d")
	for name, c := range map[string]struct {
		prior, planned schedule
		valid          bool
	}{
		"a finished schedule":          {schedule{At: past}, schedule{At: past, Body: "new"}, true},
		"another time in the past":     {schedule{At: past}, schedule{At: fromNow(-2 * time.Hour)}, false},
		"an end within the interval":   {schedule{Every: daily}, schedule{Every: daily, EndsAt: fromNow(time.Hour)}, true},
		"an end in the past":           {schedule{Every: daily}, schedule{Every: daily, EndsAt: past}, false},
		"an end within a new interval": {schedule{At: past}, schedule{Every: daily, EndsAt: fromNow(time.Hour)}, false},
	} {
		t.Run(name, func(t *testing.T) {
			require.ErrorContains(t, c.planned.check(t.Context(), nil, nil), "never due")
			err := c.planned.check(t.Context(), nil, &c.prior)
			require.Equal(t, c.valid, err == nil, err)
		})
	}
}

func TestJobRetentionIsValidatedDuringTerraformPlan(t *testing.T) {
	planned := queue{Name: "reports", JobRetention: types.StringValue("30d")}
	require.NoError(t, planned.check(t.Context(), nil, nil))
	planned.JobRetention = types.StringValue("31d")
	require.ErrorContains(t, planned.check(t.Context(), nil, nil), "job_retention")
}
