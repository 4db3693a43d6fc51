package intercept

import (
	"context"
	"net/netip"
	"strings"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/top"
	"github.com/flotillakv/flotilla/shards"
)

// TopCall returns what was recorded for the call of ctx, and whether the call is a stream. It returns nil outside a call.
func TopCall(ctx context.Context) (call *top.Call, stream bool) {
	if c := callFrom(ctx); c != nil {
		return &c.top, c.Stream
	}
	return nil, false
}

// TenantAddress is like ClientAddress, but returns the zero Addr for an operator who works on a tenant's data.
func TenantAddress(ctx context.Context) netip.Addr {
	if c := callFrom(ctx); c == nil || c.tracked == nil {
		return netip.Addr{}
	}
	return ClientAddress(ctx)
}

// CountRejection records a quota error of one operation in a batch or stream, if it arose outside package route.
func CountRejection(ctx context.Context, err error) {
	if c := callFrom(ctx); c != nil && c.middleware != nil {
		c.middleware.track(ctx, c, 0, err)
	}
}

// track records what package route has not seen: unary calls without operations, and rejections outside an operation.
func (m *Middleware) track(ctx context.Context, c *Call, duration time.Duration, err error) {
	if c.tracked == nil {
		return
	}
	first, limit := c.top.First(), c.top.Failed(err)
	if limit == "" && (c.Stream || !first) {
		return
	}
	now, failure := shards.Now(), top.FailureOf(err)
	weight := m.Top.Sample(c.tracked.Tenant, now, 0, limit != "" || failure != "")
	if weight == 0 {
		return
	}
	event := top.Event{
		Principal: c.tracked, Address: ClientAddress(ctx), Operation: c.Procedure, Operations: 1,
		Limit: limit, Failure: failure, Latency: duration, Timed: c.Wait == 0,
	}
	if strings.HasPrefix(c.Procedure, "/") { // an RPC is named after its method, like an operation
		event.Operation = c.Procedure[strings.LastIndexByte(c.Procedure, '/')+1:]
	}
	if first || c.Stream {
		event.Requests = 1
	}
	m.Top.Record(now, weight, &event)
}
