package meter

import (
	"context"

	"github.com/flotillakv/flotilla/tenancy"
)

// An EventThrottle keeps a stream's watch events within its tenant's byte rate. It implements watch.Throttle. It does not
// bill the events, because the node that reads them may not be the one that delivers them: see Operation.Delivered.
type EventThrottle struct {
	meter     *Meter
	principal func() *tenancy.Principal
}

// EventThrottle returns a throttle for one stream. principal returns its owner with the current limits, or nil if the
// owner is unknown. It must not block.
func (m *Meter) EventThrottle(principal func() *tenancy.Principal) *EventThrottle {
	return &EventThrottle{m, principal}
}

// Try charges bytes if they may be sent now.
func (e *EventThrottle) Try(bytes int) bool {
	t := e.tenant()
	if t == nil {
		return true
	}
	_, rejection := t.spend(Request{Class: events, Bytes: bytes})
	return rejection == nil
}

// Wait charges bytes once they may be sent. It fails only if ctx is done.
func (e *EventThrottle) Wait(ctx context.Context, bytes int) error {
	return e.tenant().wait(ctx, events, bytes)
}

// tenant returns nil if no byte rate applies.
func (e *EventThrottle) tenant() *Tenant {
	p := e.principal()
	if p == nil || p.Limits.BytesPerSecond <= 0 {
		return nil
	}
	t, _ := e.meter.Tenant(p) // a node that has too many tenants still serves its open watches
	return t
}
