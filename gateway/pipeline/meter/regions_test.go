package meter_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tenancy"
)

// newRegionCluster returns three nodes in three regions, whose round trips vary by 20%.
func newRegionCluster(t *testing.T, roundTrip time.Duration) *testCluster {
	t.Helper()
	c := newCluster(t, "a", "b", "c")
	c.latency, c.jitter = roundTrip/2*80/100, roundTrip/2*40/100
	c.regions = map[string]string{"a": "east", "b": "central", "c": "west"}
	c.tell()
	return c
}

// Random traffic at 80% of the limit must never be rejected, even though gateways have to prefetch tokens from another region and cannot
// predict the demand.
func TestRandomTrafficBelowTheRateLimitIsAdmittedAcrossRegions(t *testing.T) {
	t.Parallel()
	for _, roundTrip := range []time.Duration{70 * time.Millisecond, 150 * time.Millisecond} {
		for _, gateways := range []int{1, 3} {
			t.Run(fmt.Sprintf("%v to %d gateways", roundTrip, gateways), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					free, err := tenancy.PlanLimits(tenancy.PlanFree)
					require.NoError(t, err)
					c := newRegionCluster(t, roundTrip)
					p := principal(c.tenantOf("c"), free)
					random := rand.New(rand.NewPCG(3, 4))
					meanGap := float64(time.Second) / (0.8 * float64(free.RequestsPerSecond))
					const requests = 10_000
					admitted := 0
					for range requests {
						<-time.After(time.Duration(random.ExpFloat64() * meanGap))
						admitted += c.send(p, c.names[random.IntN(gateways)], 1)
					}
					require.Equal(t, requests, admitted)
				})
			})
		}
	}
}

// Gateways in other regions prefetch more rate limit tokens. That must not let a tenant exceed its rate limit.
func TestRateLimitHoldsAcrossRegions(t *testing.T) {
	t.Parallel()
	for how, demand := range map[string]demand{
		"to one node": at(0, 10), "evenly": spread(3.3, 3.3, 3.3), "moving": moving(time.Second, 10),
	} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newRegionCluster(t, 70*time.Millisecond)
				p := principal(c.tenantOf("c"), limits())
				c.run(p, 3*time.Second, demand) // use up the burst
				const seconds = 24
				require.InEpsilon(t, seconds*rate, sum(c.run(p, seconds*time.Second, demand)), 0.05)
			})
		})
	}
}
