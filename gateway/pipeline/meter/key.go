package meter

import (
	"context"
	"time"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// An API key with a byte limit may have rewritesMin rewrites in flight on a node, and one more for every rewriteBytes of its rate.
const (
	rewritesMin  = 2
	rewriteBytes = 1 << 20
)

// An account identifies the owner of a pair of token buckets: a tenant, or its API keys with one origin.
type account struct {
	tenant tenancy.TenantRef
	// origin is as in tenancy.KeyLimits. It is empty for the tenant itself.
	origin string
}

// key returns the state of a principal's API key, which must have limits. It returns a *shards.BusyError if this node already
// tracks too many keys. Keys are counted separately, so that they cannot crowd out tenants.
func (m *Meter) key(p *tenancy.Principal) (*Tenant, error) {
	id := account{p.Ref(), p.KeyLimits.Origin}
	loaded, ok := m.tenants.Load(id)
	if !ok {
		if m.keysN.Load() >= tenantsMax {
			return nil, &shards.BusyError{Queue: "API keys", RetryAfter: time.Second}
		}
		created := newTenant(m, id.tenant)
		created.origin = id.origin
		if loaded, ok = m.tenants.LoadOrStore(id, created); !ok {
			m.keysN.Add(1)
		}
	}
	key := loaded.(*Tenant) //nolint:forcetypeassert,errcheck // the map holds only this type
	key.touch()
	requests, bytes := p.KeyLimits.RequestsPerSecond, p.KeyLimits.BytesPerSecond
	key.hold(&tenancy.Limits{RequestsPerSecond: requests, RequestsBurst: requests, BytesPerSecond: bytes, BytesBurst: bytes})
	return key, nil
}

// A payer charges traffic to a tenant and to one of its API keys. key is nil for a credential without limits of its own. The zero
// value is not metered.
type payer struct{ tenant, key *Tenant }

// overRate records whose regular tokens did not admit an operation.
type overRate struct{ tenant, key bool }

func (o overRate) either() bool { return o.tenant || o.key }

func (m *Meter) payerOf(p *tenancy.Principal) (payer, error) {
	t, err := m.Tenant(p)
	if t == nil || p.KeyLimits == nil {
		return payer{tenant: t}, err
	}
	key, err := m.key(p)
	if err != nil {
		return payer{}, err
	}
	return payer{t, key}, nil
}

func (p payer) limitsKeyBytes() bool { return p.key != nil && !p.key.rates.Load().bytes.Unlimited() }

// BeginRewrite limits the concurrent rewrites (see Rewrites) of an API key with a byte limit, because they are charged only after
// they have run. It returns a *tenancy.QuotaError at the limit. If counted is true, call EndRewrite once, after Rewrote.
func (o Operation) BeginRewrite() (counted bool, _ error) {
	if !o.limitsKeyBytes() {
		return false, nil
	}
	if r := o.key.rates.Load(); int(o.key.rewrites.Add(1)) > rewritesMin+r.bytesPerSecond/rewriteBytes {
		o.EndRewrite()
		return false, o.key.meter.metrics.count(refuseBytes(r, tick))
	}
	return true, nil
}

// EndRewrite ends a rewrite that BeginRewrite has counted.
func (o Operation) EndRewrite() { o.key.rewrites.Add(-1) }

// admit spends tokens for a request, and counts the request or its rejection.
func (p payer) admit(r Request) (overRate, error) {
	if p.tenant == nil {
		return overRate{}, nil
	}
	over, rejection := p.try(r)
	if rejection != nil {
		return over, p.tenant.meter.metrics.count(rejection)
	}
	return over, nil
}

// try is like admit, but does not count a rejection in the metrics.
func (p payer) try(r Request) (over overRate, rejection *tenancy.QuotaError) {
	if over, rejection = p.spend(r); rejection == nil {
		p.tenant.countRequest(r.Count, r.Bytes)
	}
	return over, rejection
}

// spend charges the key and then the tenant (M5). If the tenant rejects the request, the key gets its regular tokens back.
func (p payer) spend(r Request) (over overRate, rejection *tenancy.QuotaError) {
	if p.key == nil {
		over.tenant, rejection = p.tenant.spend(r)
		return over, rejection
	}
	if over.key, rejection = p.key.spend(r); rejection != nil {
		return over, rejection
	}
	if over.key && r.Class.hasAllowance() {
		if !p.tenant.spendSpareAllowance(r) {
			over.tenant, rejection = p.spendBeyondAllowance(r)
		}
		r.Count = 0 // the key's request rate was not charged
	} else {
		over.tenant, rejection = p.tenant.spend(r)
	}
	if rejection != nil {
		p.key.refund(r.Count, max(r.Bytes, 1))
	}
	return over, rejection
}

// spendBeyondAllowance handles a throttled key's renewal for which the tenant has no spare allowance. It can use the tenant's
// regular tokens only if the key has no request limit.
func (p payer) spendBeyondAllowance(r Request) (fromReserve bool, _ *tenancy.QuotaError) {
	if own := p.key.rates.Load(); !own.requests.Unlimited() {
		return false, refuseRequests(own, tick)
	}
	return p.tenant.spend(r)
}

// owe charges bytes unconditionally.
func (p payer) owe(bytes int) {
	if p.key != nil {
		p.key.owe(bytes)
	}
	p.tenant.owe(bytes)
}

// wait is like Tenant.wait. A throttled key waits in its own queue, so that it does not delay the tenant's other keys.
func (p payer) wait(ctx context.Context, class Class, bytes int) error {
	if p.key == nil {
		return p.tenant.wait(ctx, class, bytes)
	}
	if err := p.key.wait(ctx, class, bytes); err != nil {
		return err
	}
	err := p.tenant.wait(ctx, class, bytes)
	if err != nil {
		p.key.refund(0, bytes)
	}
	return err
}

// spendSpareAllowance charges a throttled key's renewal, extension or release to the tenant's allowance for its class, instead of
// the request rate. It leaves half of the allowance's burst to other keys.
func (t *Tenant) spendSpareAllowance(req Request) bool {
	r, v := t.rates.Load(), req.Class.reserve()
	if !r.requests.Unlimited() && !t.draw(r, v, req.Count+req.Bytes/renewalBytes, int(v.rate(r, 1).Burst/2)) {
		return false
	}
	t.owe(req.Bytes)
	return true
}

// refund returns tokens that were just spent.
func (t *Tenant) refund(requests, bytes int) {
	r := t.rates.Load()
	if d := t.direct.Load(); d != nil {
		now := t.meter.cfg.Now()
		d.home.spend(&d.home.requests, r.requests, -requests, now)
		d.home.spend(&d.home.bytes, r.bytes, -bytes, now)
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.requests.refund(requests)
	t.bytes.refund(bytes)
}
