package sqs

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tenancy"
)

func TestEachTenantHasItsOwnRateLimitForQueueLookups(t *testing.T) {
	t.Parallel()
	allowances, now := newLookupAllowances(), time.Now()
	for _, tenant := range []tenancy.TenantRef{{ID: "noisy"}, {ID: "quiet"}} {
		require.True(t, allowances.of(tenant).AllowN(now, lookupsPerSecond))
		require.False(t, allowances.of(tenant).AllowN(now, 1))
	}
}

func TestConsumerGetsACachedQueueURLDuringAnOutage(t *testing.T) {
	t.Parallel()
	lookUp := func(name string, actions tenancy.Action) *httptest.ResponseRecorder {
		c := &call{
			Server: &Server{known: newKnownQueues()}, request: httptest.NewRequest(http.MethodPost, "/", http.NoBody),
			principal: &tenancy.Principal{Tenant: "acme", Permissions: tenancy.Permissions{{Actions: actions}}},
			namespace: tenancy.DefaultNamespace, action: urlAction, params: request{QueueName: name},
		}
		c.known.add(c.ref("cached"), known{version: 1})
		response := httptest.NewRecorder()
		c.ResponseWriter = response
		c.Fail(t.Context(), context.DeadlineExceeded)
		return response
	}
	require.Contains(t, lookUp("cached", tenancy.ActionQueueReceive).Body.String(), "/cached</QueueUrl>")
	require.Equal(t, http.StatusServiceUnavailable, lookUp("unknown", tenancy.ActionQueueReceive).Code)
	require.Equal(t, http.StatusServiceUnavailable, lookUp("cached", tenancy.ActionQueueSend).Code)
}
