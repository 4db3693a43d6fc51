package meter

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/quota"
)

// A home holds one tenant's token buckets, from which the gateways on all nodes get their tokens. It exists on the tenant's home
// node.
type home struct {
	id homeID
	mu sync.Mutex
	// requests and bytes are the buckets for the two rates. Each is nil until the tenant has a limit for that rate.
	requests, bytes *quota.Shared
	// number distinguishes the tenant from earlier tenants that had the same name. Homes are keyed by name, because nodes that
	// run older versions do not send the number. The buckets are reset when a new tenant reuses the name of a removed tenant.
	number tenancy.TenantNumber
	// gone is set once these buckets have been dropped for being idle. Callers must then get new ones from Meter.home.
	gone bool
}

// A homeID is an account without the tenant's number. See home.number.
type homeID struct {
	tenant tenancy.TenantID
	origin string
}

// homesLike returns the counter of the homes of tenants, or of API keys.
func (m *Meter) homesLike(id homeID) *atomic.Int64 {
	if id.origin != "" {
		return &m.keyHomesN
	}
	return &m.homesN
}

// home returns the token buckets that this node holds for a tenant, and creates them if necessary. It returns nil if the node
// already holds the buckets of too many tenants.
func (m *Meter) home(of account) *home {
	id := homeID{of.tenant.ID, of.origin}
	for {
		if m.homesLike(id).Load() >= tenantsMax {
			known, _ := m.homes.Load(id)
			h, _ := known.(*home)
			return h
		}
		loaded, there := m.homes.LoadOrStore(id, &home{id: id})
		if !there {
			m.homesLike(id).Add(1)
		}
		h := loaded.(*home) //nolint:forcetypeassert,errcheck // the map holds only this type
		if h.become(of.tenant.Number) {
			return h
		}
		m.dropHome(h)
	}
}

// dropHome removes a tenant's token buckets from the homes map, after they have been marked as gone.
func (m *Meter) dropHome(h *home) {
	if m.homes.CompareAndDelete(h.id, h) {
		m.homesLike(h.id).Add(-1)
	}
}

// become checks which tenant owns the buckets, because a tenant's name can be reused. If the tenant with the given number is
// newer than the current owner, it becomes the owner. become returns false if the buckets have been dropped.
func (h *home) become(number tenancy.TenantNumber) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if number > h.number {
		if h.number != 0 {
			h.requests, h.bytes = nil, nil
		}
		h.number = number
	}
	return !h.gone
}

// sharedOf returns the shared bucket for a rate, after creating it or updating its rate. It returns nil if the rate is unlimited.
func sharedOf(s **quota.Shared, rate quota.Rate, now time.Time) *quota.Shared {
	if rate.Unlimited() {
		return nil
	}
	if *s == nil {
		made := quota.NewShared(rate, now)
		*s = &made
	}
	(*s).Bucket().SetRate(rate, now)
	return *s
}

// take spends tokens directly from the buckets, on behalf of this node's gateway. It spends from both buckets or from neither. ok
// is false if direct spending is no longer possible, because other gateways now use the buckets or they have been dropped.
func (h *home) take(m *Meter, r *rates, requests, bytes int, now time.Time) (refusal *tenancy.QuotaError, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.gone || !h.aloneLocked(m.cfg.NodeID, now) {
		return nil, false
	}
	ofRequests, ofBytes := sharedOf(&h.requests, r.requests, now), sharedOf(&h.bytes, r.bytes, now)
	if ofBytes != nil && bytes > 0 && ofBytes.Bucket().Level(now) < 1 {
		return refuseBytes(r, ofBytes.Bucket().Wait(now)), true
	}
	if ofRequests != nil && requests > 0 && !ofRequests.Bucket().Take(float64(requests), now) {
		return refuseRequests(r, ofRequests.Bucket().Wait(now)), true
	}
	if ofBytes != nil {
		ofBytes.Bucket().Spend(float64(bytes), now)
	}
	return nil, true
}

// spend charges n tokens to the given bucket for work that has already been done, even if that causes debt. It returns false if
// the buckets have been dropped.
func (h *home) spend(bucket **quota.Shared, rate quota.Rate, n int, now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.gone {
		return false
	}
	if s := sharedOf(bucket, rate, now); s != nil {
		s.Bucket().Spend(float64(n), now)
	}
	return true
}

// alone reports whether the given node is the only gateway that currently uses these buckets.
func (h *home) alone(node string, now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.aloneLocked(node, now)
}

func (h *home) aloneLocked(node string, now time.Time) bool {
	return (h.requests == nil || h.requests.Alone(node, now)) && (h.bytes == nil || h.bytes.Alone(node, now))
}

// levels returns the number of tokens in each bucket.
func (h *home) levels(now time.Time) (requests, bytes float64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.requests != nil {
		requests = h.requests.Bucket().Level(now)
	}
	if h.bytes != nil {
		bytes = h.bytes.Bucket().Level(now)
	}
	return requests, bytes
}

// rateAsk is what a gateway sends to a tenant's home node for one rate: how many tokens it has spent, and how many it wants.
type rateAsk struct {
	quota.Ask
	rate quota.Rate
	// level is the bucket's token count as last reported to the gateway, or nil if it is unknown. A node that has just become the
	// tenant's home node initializes its bucket with this count.
	level *float64
}

// rateGrant is the home node's response to a rateAsk.
type rateGrant struct {
	granted int64
	level   float64
	// limited is false if the rate is unlimited. The other fields are then meaningless.
	limited bool
}

// ask handles a gateway's request for tokens. ok is false if the buckets have been dropped.
func (h *home) ask(requests, bytes rateAsk, now time.Time) (ofRequests, ofBytes rateGrant, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.gone {
		return rateGrant{}, rateGrant{}, false
	}
	return askShared(&h.requests, requests, now), askShared(&h.bytes, bytes, now), true
}

func askShared(s **quota.Shared, a rateAsk, now time.Time) rateGrant {
	isNew := *s == nil
	shared := sharedOf(s, a.rate, now)
	if shared == nil {
		return rateGrant{}
	}
	if isNew && a.level != nil { // continue from the token count of the previous home node
		shared.Bucket().SetLevel(*a.level, now)
	}
	granted := shared.Ask(a.Ask, now)
	return rateGrant{granted, shared.Bucket().Level(now), true}
}

// end marks the buckets as dropped if they are idle, in which case newly created buckets would behave the same. It reports
// whether they are now dropped.
func (h *home) end(now time.Time) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.gone = (h.requests == nil || h.requests.Idle(now)) && (h.bytes == nil || h.bytes.Idle(now))
	return h.gone
}
