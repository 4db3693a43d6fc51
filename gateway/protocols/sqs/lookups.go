package sqs

import (
	"context"
	"errors"
	"slices"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/time/rate"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// lookupsPerSecond limits the reads of queue metadata that a node makes for the consumers of one throttled tenant.
	lookupsPerSecond = 10
	// listLookups is how many lookups a ListQueues call counts as.
	listLookups = 5
	// lookupWaitMax is how long a call waits for its tenant's allowance.
	lookupWaitMax = 3 * time.Second
	// allowancesMax is the number of throttled tenants that a node remembers.
	allowancesMax = 4096
)

// lookupAllowances enforces lookupsPerSecond for each tenant. It is safe for concurrent use.
type lookupAllowances struct {
	tenants *lru.Cache[tenancy.TenantRef, *rate.Limiter]
}

func newLookupAllowances() *lookupAllowances {
	tenants, _ := lru.New[tenancy.TenantRef, *rate.Limiter](allowancesMax) // New fails only if the size is not positive
	return &lookupAllowances{tenants}
}

func (l *lookupAllowances) of(tenant tenancy.TenantRef) *rate.Limiter {
	fresh := rate.NewLimiter(lookupsPerSecond, lookupsPerSecond)
	if existing, ok, _ := l.tenants.PeekOrAdd(tenant, fresh); ok {
		return existing
	}
	return fresh
}

// atStartup wraps a read that Celery workers make whenever they connect, and whose rejection makes them exit. If the tenant is
// throttled, a consumer's call uses the given number of lookups instead.
func atStartup(lookups int, do handler) handler {
	return func(c *call, ctx context.Context, req *request) (result, error) {
		response, err := do(c, ctx, req)
		if throttled, ok := errors.AsType[*tenancy.QuotaError](err); !ok || throttled.RetryAfter == 0 || !c.isConsumer() {
			return response, err
		}
		wait := func(ctx context.Context) error {
			ctx, cancel := context.WithTimeout(ctx, lookupWaitMax)
			defer cancel()
			return c.lookups.of(c.principal.Ref()).WaitN(ctx, lookups)
		}
		if intercept.Block(ctx, c.RequestBytes, wait) != nil {
			return nil, err
		}
		return do(c, meter.Within(ctx), req)
	}
}

// isConsumer reports whether the caller may receive from any queue.
func (c *call) isConsumer() bool {
	return slices.ContainsFunc(c.principal.Permissions, func(p tenancy.Permission) bool { return p.Actions&tenancy.ActionQueueReceive != 0 })
}

// isCachedLookup reports whether a consumer asks for the URL of a queue that this node has cached. Such a call succeeds during an
// outage, because Celery 5.2 makes it before every receive, and exits if it keeps failing.
func (c *call) isCachedLookup() bool {
	if c.action != urlAction || !c.may(tenancy.ActionQueueReceive, c.params.QueueName) {
		return false
	}
	_, cached := c.known.get(c.ref(c.params.QueueName))
	return cached
}
