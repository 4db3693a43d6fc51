package meter

import "github.com/flotillakv/flotilla/tenancy"

// Yield lets other tenants use the CPU first, if the principal's tenant has recently used much of it. See yield.Turnstile.
func (m *Meter) Yield(p *tenancy.Principal, weight int) {
	if t, _ := m.Tenant(p); t != nil { // a tenant that cannot be tracked has its requests rejected
		t.yield(weight)
	}
}

func (t *Tenant) yield(weight int) { t.meter.turnstiles.Pass(&t.turnstile, weight) }
