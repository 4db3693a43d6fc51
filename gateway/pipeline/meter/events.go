package meter

import (
	"context"

	"github.com/flotillakv/flotilla/tenancy"
)

// An EventThrottle keeps a stream's watch events within the byte rates of its tenant and API key. It implements watch.Throttle.
// It does not bill the events, because they may be read on one node and delivered by another. The delivering node bills them with
// Operation.Delivered.
type EventThrottle struct {
	meter     *Meter
	principal func() *tenancy.Principal
}

// EventThrottle returns a throttle for one watch stream. The principal function must return the stream's owner with its current
// limits, or nil if the owner is unknown. That function must not block.
func (m *Meter) EventThrottle(principal func() *tenancy.Principal) *EventThrottle {
	return &EventThrottle{m, principal}
}

// Try charges the given number of bytes if the tenant's rate allows sending them now, and reports whether it does.
func (e *EventThrottle) Try(bytes int) bool {
	by := e.payer()
	if by.tenant == nil {
		return true
	}
	_, rejection := by.spend(Request{Class: events, Bytes: bytes})
	return rejection == nil
}

// Wait blocks until the tenant's rate allows sending the given number of bytes, and then charges them. It fails only if ctx is
// done.
func (e *EventThrottle) Wait(ctx context.Context, bytes int) error {
	return e.payer().wait(ctx, events, bytes)
}

// payer returns who is charged for the events. It returns the zero value if no byte rate applies.
func (e *EventThrottle) payer() payer {
	p := e.principal()
	if p == nil || p.Limits.BytesPerSecond <= 0 && p.KeyLimits == nil {
		return payer{}
	}
	by, _ := e.meter.payerOf(p) // if the node tracks too many tenants, the watch continues unthrottled
	return by
}
