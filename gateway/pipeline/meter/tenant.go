package meter

import (
	"sync"
	"sync/atomic"

	"github.com/flotillakv/flotilla/internal/scheduling/yield"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/quota"
)

// A Tenant holds a tenant's rate limiting state and usage counters at this gateway. A nil Tenant admits everything. A Tenant
// is safe for concurrent use.
//
// An API key with limits has a Tenant of its own, which counts no usage (key.go).
type Tenant struct {
	meter *Meter
	ref   tenancy.TenantRef
	// origin is set if this is the state of an API key. See account.
	origin string
	rates  atomic.Pointer[rates]
	// swept is the value that Meter.sweeps had when the tenant was last used.
	swept atomic.Uint32
	// rewrites counts an API key's rewrites in flight. See Operation.BeginRewrite.
	rewrites atomic.Int32
	// direct is set while the tenant's shared buckets are on this node and no other gateway uses them. Tokens are then spent
	// directly from those buckets. Otherwise, the gateway prefetches tokens into the tenant's two lanes, and sets leased once it
	// has started to do so.
	direct atomic.Pointer[direct]
	leased atomic.Bool
	urged  atomic.Bool

	requests, bytes lane
	// throttled holds the state that is needed while the tenant is over a rate. It is nil until that first happens.
	throttled atomic.Pointer[throttling]
	// connections holds the open connections.
	connections *connectionSet
	used        counters
	turnstile   yield.Turnstile

	// mu serializes changes of direct and leased, and guards the fields below.
	mu sync.Mutex
	// lease identifies this series of running totals in quota requests. It is unrelated to the leases that clients hold.
	lease uint64
	view  *view // the set of live nodes from which the home field was computed
	home  string
	// answered is the sequence number of the last quota request that the tenant's current home node has responded to.
	answered uint64
}

// direct refers to a tenant's shared buckets while they are on this node and no other gateway uses them.
type direct struct {
	home *home
	view *view
}

func newTenant(m *Meter, ref tenancy.TenantRef) *Tenant {
	t := &Tenant{meter: m, ref: ref, lease: m.leases.Add(1), connections: new(connectionSet)}
	t.rates.Store(&rates{})
	t.requests.idle.Store(true)
	t.bytes.idle.Store(true)
	t.swept.Store(m.sweeps.Load())
	return t
}

func (t *Tenant) account() account { return account{t.ref, t.origin} }

// touch marks the tenant as in use, so that Meter.sweep does not drop its state.
func (t *Tenant) touch() {
	if now := t.meter.sweeps.Load(); t.swept.Load() != now {
		t.swept.Store(now)
	}
}

// Admit admits a number of Bulk requests with the given total size. If it rejects them, it returns a *tenancy.QuotaError and
// charges nothing. If the number of requests is 0, only the byte rate is checked.
func (t *Tenant) Admit(requests, bytes int) error {
	_, err := payer{tenant: t}.admit(Request{Count: requests, Bytes: bytes})
	return err
}

// AdmitScheduled admits one run of a schedule, like Admit. The size of the message is charged later, by calling Sent.
func (t *Tenant) AdmitScheduled() error {
	_, err := payer{tenant: t}.admit(Request{Class: Unsized, Count: 1})
	return err
}

// Sent charges and bills a message that a schedule has sent, as if a client had sent it. It cannot fail: bytes beyond the
// tenant's balance become debt.
func (t *Tenant) Sent(bytes int) {
	if t == nil {
		return
	}
	Operation{tenant: t, class: Unsized}.settle(bytes)
	t.countRequest(0, bytes)
	cost := write(bytes)
	cost.Messages = 1
	t.countCost(cost)
}

// Answered charges the tenant for the response to a completed request. Any bytes beyond the tenant's balance become debt.
func (t *Tenant) Answered(cost Cost) { Operation{tenant: t}.Answered(cost) }

// owe charges bytes unconditionally, and goes into debt if necessary.
func (t *Tenant) owe(bytes int) {
	r := t.rates.Load()
	if r.bytes.Unlimited() || bytes <= 0 {
		return
	}
	if d := t.direct.Load(); d == nil || !d.home.spend(&d.home.bytes, r.bytes, bytes, t.meter.cfg.Now()) {
		t.oweLeased(&t.bytes, r.bytes, bytes)
	}
}

// oweRequests charges requests unconditionally, and goes into debt if necessary. The request rate must not be unlimited.
func (t *Tenant) oweRequests(r *rates, requests int) {
	if d := t.direct.Load(); d == nil || !d.home.spend(&d.home.requests, r.requests, requests, t.meter.cfg.Now()) {
		t.oweLeased(&t.requests, r.requests, requests)
	}
}

func (t *Tenant) oweLeased(l *lane, rate quota.Rate, n int) {
	l.spent.Add(tokens(n))
	if l.idle.Load() {
		t.begin()
		t.lend(l, rate)
	}
}

// take spends tokens of both rates, or none. A rate is not checked if its amount is 0.
func (t *Tenant) take(r *rates, requests, bytes int) *tenancy.QuotaError {
	for {
		d := t.direct.Load()
		switch {
		case d != nil:
			now := t.meter.cfg.Now()
			if t.meter.nodes.now() == d.view {
				if err, ok := d.home.take(t.meter, r, requests, bytes, now); ok {
					return err
				}
			}
			t.direct.CompareAndSwap(d, nil)
		case t.leased.Load():
			return t.takeLeased(r, requests, bytes)
		}
		t.begin()
	}
}

// takeLeased is like take, but spends the tokens that this gateway has prefetched.
func (t *Tenant) takeLeased(r *rates, requests, bytes int) *tenancy.QuotaError {
	// The byte balance may become negative, so it is enough to check that it is positive. The bytes are spent only at the end, so
	// that a rejected request costs nothing.
	if bytes > 0 && !r.bytes.Unlimited() && !t.tries(&t.bytes, r.bytes, t.bytes.has) {
		t.refused(requests, bytes)
		return refuseBytes(r, t.bytes.retryAfter(r.bytes, t.meter.cfg.Now()))
	}
	take := func() bool { return t.requests.take(requests) }
	if requests > 0 && !r.requests.Unlimited() && !t.tries(&t.requests, r.requests, take) {
		t.refused(requests, bytes)
		return refuseRequests(r, t.requests.retryAfter(r.requests, t.meter.cfg.Now()))
	}
	if !r.bytes.Unlimited() {
		t.bytes.spent.Add(tokens(bytes))
	}
	if !r.requests.Unlimited() && t.requests.isLow() || !r.bytes.Unlimited() && t.bytes.isLow() {
		t.urge()
	}
	return nil
}

// tries calls the given function, which tries to get tokens from a lane. If that fails, it extends credit to the lane if
// possible, and calls the function once more.
func (t *Tenant) tries(l *lane, rate quota.Rate, try func() bool) bool {
	return try() || t.lend(l, rate) && try()
}

// refused records the tokens that a rejected request would have needed, for both rates. They count as demand in the next quota
// request, because the client will retry.
func (t *Tenant) refused(requests, bytes int) {
	t.requests.refused.Add(tokens(requests))
	t.bytes.refused.Add(tokens(bytes))
}

// urge makes the meter request tokens for the tenant immediately, instead of at the next tick.
func (t *Tenant) urge() {
	if !t.urged.Load() && t.urged.CompareAndSwap(false, true) {
		t.meter.urge(t)
	}
}

// begin finds the tenant's home node, and decides whether to spend directly from the shared buckets or to prefetch tokens.
func (t *Tenant) begin() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.direct.Load() != nil {
		return
	}
	v := t.look()
	if h := t.ownHome(); h != nil {
		now := t.meter.cfg.Now()
		if h.alone(v.self, now) {
			t.direct.Store(&direct{home: h, view: v})
			return
		}
		requests, bytes := h.levels(now)
		t.requests.learn(requests, now)
		t.bytes.learn(bytes, now)
	}
	t.leased.Store(true)
}

// ownHome returns the tenant's shared buckets if they are on this node, and otherwise nil. The caller must hold mu.
func (t *Tenant) ownHome() *home {
	if t.home != t.view.self {
		return nil
	}
	return t.meter.home(t.account())
}

// look returns the current set of live nodes. If the set has changed, look also recomputes the tenant's home node. The caller
// must hold mu.
func (t *Tenant) look() *view {
	v := t.meter.nodes.now()
	if t.view != v {
		if home := v.home(t.ref.ID); home != t.home {
			t.home, t.answered = home, 0
		}
		remote := v.isRemote(t.home)
		t.view, t.requests.remote, t.bytes.remote = v, remote, remote
	}
	return v
}

// lend extends credit to a lane, and activates it if it is idle. It reports whether the caller should try to spend again.
func (t *Tenant) lend(l *lane, rate quota.Rate) bool {
	if !l.mayLend() {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case l.idle.Load():
		l.lend(rate, t.meter.cfg.Now())
		t.meter.setActive(t, true)
	case l.mayLend():
		l.limit.Store(l.ahead.Load())
	default:
		return true // another goroutine has just extended the credit
	}
	t.urge()
	return true
}

// droppable reports whether the tenant's state can be dropped. The tenant must have been idle for idleSweeps sweeps, and must
// have no connections, watches, uncollected usage or unreported spending.
func (t *Tenant) droppable(sweeps uint32) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return sweeps-t.swept.Load() >= idleSweeps && t.connections.count() == 0 &&
		!t.used.dirty.Load() && t.used.watches.count() == 0 && t.requests.isSettled() && t.bytes.isSettled()
}
