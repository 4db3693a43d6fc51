package node

import (
	"context"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

// limitsLookupMax is how long a forwarded watch waits for its tenant's limits. It must start even if the system shard is down.
const limitsLookupMax = 200 * time.Millisecond

// watchThrottles implements peer.Throttles.
type watchThrottles struct{ routing *routing }

// Of returns a throttle that follows changes of the limits of a tenant and an API key. It looks them up only while there are events.
func (w watchThrottles) Of(ctx context.Context, id tenancy.TenantID, keyID string) watch.Throttle {
	if id == tenancy.SystemTenant {
		return nil
	}
	var principal atomic.Pointer[tenancy.Principal]
	lookUp := func(timeout time.Duration) {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		tenant, err := w.routing.catalog.Tenant(ctx, id)
		if err != nil {
			return
		}
		next := &tenancy.Principal{Tenant: id, Number: tenant.Number, Limits: tenant.Limits}
		if keyID != "" {
			if key, err := w.routing.catalog.APIKey(ctx, keyID); err == nil {
				next.KeyLimits = key.Limits
			} else if last := principal.Load(); last != nil {
				next.KeyLimits = last.KeyLimits
			}
		}
		principal.Store(next)
	}
	lookUp(limitsLookupMax)

	refresh := rate.Sometimes{Interval: intercept.StillValidEvery}
	return w.routing.meter.EventThrottle(func() *tenancy.Principal {
		refresh.Do(func() { go lookUp(intercept.StillValidEvery) })
		return principal.Load()
	})
}
