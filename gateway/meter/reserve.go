package meter

import (
	"math"
	"sync"

	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/quota"
)

// SmallBytesMax is the largest request, response or batch of events that can pass while its tenant owes bytes.
const SmallBytesMax = 64 << 10

const (
	// reserveHeadroom is how many times its size a request must find in a reserve. A flood of one size therefore leaves
	// enough for everything smaller.
	reserveHeadroom = 16
	// renewalsPerSecondMin is the renewal allowance of tenants whose request rate is lower.
	renewalsPerSecondMin = 50
	// renewalBytes is the size of a batch of renewals that counts as one more request.
	renewalBytes = 1 << 10
	// largeWriteBytesMax is the size of the largest request.
	largeWriteBytesMax = 4 << 20
	// discardFactor limits the responses that are read and then discarded, as a multiple of the byte rate.
	discardFactor = 8
)

// A reserve is a token bucket on this node that admits one kind of traffic while its tenant is throttled (M4). Separate
// reserves keep one kind from starving another.
type reserve uint8

const (
	smallReserve reserve = iota
	eventReserve
	unsizedReserve
	receiveReserve
	// largeWriteReserve keeps writes from starving. They cannot wait for tokens as reads and events do, because they hold memory.
	largeWriteReserve
	// discardReserve pays for reads whose response turned out to be too large.
	discardReserve
	// These two count requests instead of bytes.
	renewalReserve
	extensionReserve
	reserveCount
)

// rate returns the reserve's rate on one of several nodes.
func (v reserve) rate(r *rates, nodes int) quota.Rate {
	// The shares add up to 15/16 of the byte rate, so any debt is eventually paid.
	share := func(divisor int) quota.Rate {
		return quota.Rate{
			PerSecond: max(r.bytes.PerSecond/uint64(divisor*nodes), 1),
			Burst:     uint64(min(r.bytes.Full(), reserveHeadroom*SmallBytesMax)),
		}
	}
	switch v {
	case smallReserve:
		return share(2)
	case eventReserve:
		return share(4)
	case unsizedReserve, receiveReserve:
		return share(16)
	case largeWriteReserve:
		return quota.Rate{PerSecond: share(16).PerSecond, Burst: largeWriteBytesMax}
	case discardReserve:
		return quota.Rate{PerSecond: discardFactor * r.bytes.PerSecond, Burst: discardFactor * uint64(r.bytes.Full())}
	default: // not divided, because all of a tenant's clients may use one node
		perSecond := max(r.requests.PerSecond, renewalsPerSecondMin)
		return quota.Rate{PerSecond: perSecond, Burst: max(r.requests.Burst, perSecond)}
	}
}

// throttling is the state that only throttled tenants need.
type throttling struct {
	// smallTurn and bulkTurn each hold a token while a caller is at the head of that wait queue. See Tenant.wait.
	smallTurn, bulkTurn chan struct{}

	mu       sync.Mutex
	reserves [reserveCount]quota.Bucket
}

func (t *Tenant) throttling() *throttling {
	if t.throttled.Load() == nil {
		t.throttled.CompareAndSwap(nil, &throttling{smallTurn: make(chan struct{}, 1), bulkTurn: make(chan struct{}, 1)})
	}
	return t.throttled.Load()
}

// draw spends n tokens of a reserve if it holds at least the required number.
func (t *Tenant) draw(r *rates, v reserve, n, required int) bool {
	state, now := t.throttling(), t.meter.cfg.Now()
	rate := v.rate(r, t.meter.nodes.now().part())

	state.mu.Lock()
	defer state.mu.Unlock()
	bucket := &state.reserves[v]
	if bucket.Rate().Unlimited() { // its first use
		if *bucket = quota.NewBucket(rate, now); v == largeWriteReserve {
			bucket.SetLevel(0, now) // it must not add to the tenant's burst
		}
	}
	bucket.SetRate(rate, now)
	if bucket.Level(now) < float64(required) {
		return false
	}
	bucket.Spend(float64(n), now)
	return true
}

// charge spends n tokens of a reserve, which may go into debt. A negative n is a refund.
func (t *Tenant) charge(r *rates, v reserve, n int) { t.draw(r, v, n, math.MinInt) }

// spend takes tokens from the tenant's rates or, failing that, from the reserve of the class. It charges nothing if it
// returns an error.
func (t *Tenant) spend(class Class, requests, bytes int) (fromReserve bool, _ *tenancy.QuotaError) {
	r := t.rates.Load()
	if !r.limited {
		return false, nil
	}
	bytes = max(bytes, 1)
	rejection := t.take(r, requests, bytes)
	switch {
	case rejection == nil || class == Bulk:
		return false, rejection
	case class == Renewal || class == Extension:
		if !r.requests.Unlimited() && !t.draw(r, class.reserve(), requests+bytes/renewalBytes, 1) {
			return false, refuseRequests(r, tick)
		}
	case rejection.Limit != limitBytes:
		return false, rejection
	default:
		v, ok := t.drawBytes(r, class, bytes)
		if !ok {
			return false, rejection
		}
		if rejection = t.take(r, requests, 0); rejection != nil {
			t.charge(r, v, -bytes)
			return false, rejection
		}
	}
	t.owe(bytes)
	return true, nil
}

// drawBytes spends bytes of the reserve that applies to them, and returns that reserve.
func (t *Tenant) drawBytes(r *rates, class Class, bytes int) (_ reserve, ok bool) {
	switch {
	case bytes > SmallBytesMax:
		return largeWriteReserve, (class == Write || class == Unsized) && t.draw(r, largeWriteReserve, bytes, bytes)
	case class == Read && !t.draw(r, discardReserve, 0, 1):
		return discardReserve, false
	default:
		return class.reserve(), t.draw(r, class.reserve(), bytes, reserveHeadroom*bytes)
	}
}

// settle charges bytes that can no longer be rejected. If the class cannot know them in advance, they put its reserve in
// debt, which throttles the next such requests.
func (t *Tenant) settle(class Class, bytes int) {
	if r := t.rates.Load(); bytes > 0 && !r.bytes.Unlimited() && (class == Unsized || class == Receive) {
		if t.take(r, 0, bytes) == nil {
			return
		}
		t.charge(r, class.reserve(), bytes)
	}
	t.owe(bytes)
}
