package meter_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/tenancy"
)

func withKey(p *tenancy.Principal, limits tenancy.KeyLimits) *tenancy.Principal {
	limited := *p
	limits.Origin = "key"
	limited.KeyLimits = &limits
	return &limited
}

// limitOf returns the limit that caused an error, or "" for nil.
func limitOf(err error) string {
	if rejection, ok := errors.AsType[*tenancy.QuotaError](err); ok {
		return rejection.Limit
	} else if err != nil {
		return err.Error()
	}
	return ""
}

func TestAPIKeyOverItsRateLimitDoesNotDrainTheTenantsTokenBucket(t *testing.T) {
	t.Parallel()
	const seconds = 20
	requests, bytes := tenancy.KeyLimits{RequestsPerSecond: 20}, tenancy.KeyLimits{BytesPerSecond: 20_000}
	for name, row := range map[string]struct {
		limits    tenancy.KeyLimits
		class     meter.Class
		limit     string
		perSecond int
	}{
		"requests": {requests, meter.Write, tenancy.LimitKeyRequests, 20},
		"bytes":    {bytes, meter.Write, tenancy.LimitKeyBytes, 20},
		"renewals": {requests, meter.Renewal, tenancy.LimitKeyRequests, 20 + 3*50},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, "a", "b", "c")
				other := principal("acme", tenancy.Limits{RequestsPerSecond: 100, BytesPerSecond: 190_000, BytesBurst: 190_000})
				noisy, outcomes := withKey(other, row.limits), map[string]int{}
				for i := range 200 * seconds {
					node := c.names[i%3]
					_, err := c.meters[node].AdmitRequest(t.Context(), noisy, meter.Request{Class: row.class, Count: 1, Bytes: 1000})
					outcomes[limitOf(err)]++
					if i%4 == 0 {
						require.Equal(t, 1, c.send(other, node, 1), "request %d", i)
					}
					<-time.After(step)
				}
				require.InEpsilon(t, row.perSecond*(seconds+1), outcomes[""], 0.1)
				require.Equal(t, 200*seconds, outcomes[""]+outcomes[row.limit])
			})
		})
	}
}

func TestRequestsRejectedByTheTenantLimitDoNotDrainTheAPIKeysBucket(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "a", "b")
		for _, home := range c.names {
			p := principal(c.tenantOf(home), tenancy.Limits{RequestsPerSecond: 5})
			c.send(p, "a", 10)
			for range 20 {
				_, err := c.meters["a"].Admit(t.Context(), withKey(p, tenancy.KeyLimits{RequestsPerSecond: 2}), 1, 0)
				require.Equal(t, "requests_per_second", limitOf(err))
			}
		}
	})
}

func TestResponsesCountTowardTheAPIKeysByteRateLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := newCluster(t, "a").meters["a"]
		p := withKey(principal("acme", tenancy.Limits{}), tenancy.KeyLimits{BytesPerSecond: 100_000})
		first, err := m.Admit(t.Context(), p, 1, 0)
		require.NoError(t, err)
		first.Answered(meter.Cost{Bytes: 400_000})
		second, err := m.Admit(t.Context(), p, 1, 0)
		require.NoError(t, err)
		require.True(t, second.Provisional())
		began := time.Now()
		_, err = second.Await(t.Context(), 400_000)
		require.NoError(t, err)
		require.InDelta(t, 3, time.Since(began).Seconds(), 0.1)
	})
}

func TestConnectionLimitsOfAPIKeysAndBrowserClients(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, backend := newCluster(t, "a").meters["a"], principal("acme", tenancy.Limits{ConnectionsMax: 30})
		fill := func(p tenancy.Principal, visitor bool, accepted int, limit string) {
			p.Visitor = visitor
			for range accepted {
				require.NoError(t, m.Enter(new(meter.Connection), &p))
			}
			require.Equal(t, limit, limitOf(m.Enter(new(meter.Connection), &p)))
		}
		limited := withKey(backend, tenancy.KeyLimits{ConnectionsMax: 5})
		fill(*limited, true, 4, tenancy.LimitBrowserConnections)
		fill(*limited, false, 1, tenancy.LimitKeyConnections)
		fill(*backend, true, 22, tenancy.LimitBrowserConnections)
		fill(*backend, false, 3, "connections_max")
	})
}

func TestRateLimitedAPIKeyCannotExhaustTheTenantsAdminRateLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m, admin := newCluster(t, "a").meters["a"], principal("acme", tenancy.Limits{})
		var err error
		for range 2000 {
			err = m.AdmitAdmin(withKey(admin, tenancy.KeyLimits{RequestsPerSecond: 1}))
		}
		require.Error(t, err)
		require.NoError(t, m.AdmitAdmin(admin))
	})
}
