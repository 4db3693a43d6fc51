package connectapi

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tenancy"
)

func TestRateLimitedAPIKeysCannotUseAllOfATenantsWaitStreams(t *testing.T) {
	t.Parallel()
	api, limits := &API{}, &tenancy.KeyLimits{RequestsPerSecond: 1}
	fill := func(p *tenancy.Principal, accepted int) {
		p.Limits.WatchStreamsMax = 100
		for i := range accepted + 1 {
			_, err := api.openWaitStream(tenancy.NewContext(t.Context(), p))
			require.Equal(t, i < accepted, err == nil, "stream %d of %d", i, accepted)
		}
	}
	fill(&tenancy.Principal{KeyLimits: limits, Visitor: true}, 81)
	fill(&tenancy.Principal{KeyLimits: limits}, 9)
	fill(&tenancy.Principal{}, 10)
}
