package meter

import (
	"math"
	"sync"

	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/quota"
)

// SmallBytesMax is the size of the largest request, response or batch of events that counts as small. Small traffic can still be
// admitted while its tenant is over its byte rate.
const SmallBytesMax = 64 << 10

const (
	// A request is admitted through a reserve only if the reserve holds reserveHeadroom times the request's size. A flood of
	// requests of one size therefore always leaves enough tokens for smaller requests.
	reserveHeadroom = 16
	// renewalsPerSecondMin is the number of renewals per second that a tenant may always make, even if its request rate is lower.
	renewalsPerSecondMin = 50
	// A batch of renewals counts as one additional request for every renewalBytes bytes of its size.
	renewalBytes = 1 << 10
	// largeWriteBytesMax is the size of the largest request that a client can send.
	largeWriteBytesMax = 4 << 20
	// discardFactor limits how many bytes a tenant's reads may produce only to be discarded. The limit is this multiple of the
	// tenant's byte rate.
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
	// largeWriteReserve ensures that large writes make progress. Unlike reads and events, writes cannot wait for tokens, because
	// a waiting write would keep its data in memory.
	largeWriteReserve
	// discardReserve limits the reads whose responses are discarded because they turned out to be too large.
	discardReserve
	// oversizeReserve limits the writes whose responses turned out to be large. Unlike the response to a read, such a response
	// cannot be discarded.
	oversizeReserve
	// The following reserves count requests instead of bytes.
	renewalReserve
	extensionReserve
	releaseReserve
	// quietReserve admits requests beyond the request rate if their connection did not cause the overload.
	quietReserve
	reserveCount
)

// rate returns the reserve's refill rate and burst on this node, given the tenant's rates and the number of live nodes.
func (v reserve) rate(r *rates, nodes int) quota.Rate {
	// share returns this node's part of 1/divisor of the tenant's byte rate. The shares of all reserves add up to only 95% of the
	// byte rate, so a tenant that uses them fully still pays off its debt eventually.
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
		return share(5)
	case unsizedReserve, receiveReserve:
		return share(16)
	case largeWriteReserve:
		return quota.Rate{PerSecond: share(16).PerSecond, Burst: largeWriteBytesMax}
	case oversizeReserve:
		return quota.Rate{PerSecond: share(16).PerSecond, Burst: r.bytes.Burst}
	case quietReserve:
		perSecond := r.requests.PerSecond / uint64(4*nodes) // if this is 0, the reserve stays empty
		return quota.Rate{PerSecond: perSecond, Burst: max(perSecond, quietBurst)}
	case discardReserve:
		return quota.Rate{PerSecond: discardFactor * r.bytes.PerSecond, Burst: discardFactor * uint64(r.bytes.Full())}
	default: // this rate is not divided among the nodes, because all of a tenant's clients may use the same node
		perSecond := max(r.requests.PerSecond, renewalsPerSecondMin)
		return quota.Rate{PerSecond: perSecond, Burst: max(r.requests.Burst, perSecond)}
	}
}

// throttling is the state that only throttled tenants need.
type throttling struct {
	// smallTurn and bulkTurn act as locks, one per class. A caller holds the lock while it is first in the class's wait queue for
	// small or large amounts. See Tenant.wait.
	smallTurn, bulkTurn [classCount]chan struct{}
	blamed              blameTable

	mu       sync.Mutex
	reserves [reserveCount]quota.Bucket
}

func (t *Tenant) throttling() *throttling {
	if t.throttled.Load() == nil {
		state := new(throttling)
		for class := range classCount {
			state.smallTurn[class], state.bulkTurn[class] = make(chan struct{}, 1), make(chan struct{}, 1)
		}
		t.throttled.CompareAndSwap(nil, state)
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
	if bucket.Rate().Unlimited() { // the bucket is not initialized yet
		if *bucket = quota.NewBucket(rate, now); v == largeWriteReserve || v == quietReserve {
			bucket.SetLevel(0, now) // start empty, so that this reserve does not increase the tenant's burst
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

// spend takes tokens from the tenant's rates or, failing that, from a reserve. It charges nothing if it returns an error.
func (t *Tenant) spend(req Request) (fromReserve bool, _ *tenancy.QuotaError) {
	r := t.rates.Load()
	if !r.limited {
		return false, nil
	}
	req.Bytes = max(req.Bytes, 1)
	rejection := t.take(r, req.Count, req.Bytes)
	switch {
	case rejection == nil || req.Class == Bulk:
		return false, rejection
	case req.Class.hasAllowance():
		if !r.requests.Unlimited() && !t.draw(r, req.Class.reserve(), req.Count+req.Bytes/renewalBytes, 1) {
			return false, refuseRequests(r, tick)
		}

	case rejection.Limit == r.requestsName:
		if !t.lendToQuiet(r, req) {
			return false, rejection
		}
	default:
		v, ok := t.drawBytes(r, req)
		if !ok {
			return false, rejection
		}
		if rejection = t.take(r, req.Count, 0); rejection != nil && !t.lendToQuiet(r, req) {
			t.charge(r, v, -req.Bytes)
			return false, rejection
		}
	}
	t.owe(req.Bytes)
	return true, nil
}

// drawBytes takes tokens for a request's bytes from the reserve that is meant for such a request. It returns that reserve, and
// whether it had enough tokens.
func (t *Tenant) drawBytes(r *rates, req Request) (_ reserve, ok bool) {
	switch {
	case t.expectsLargeResponse(r, req):
		return 0, false
	case req.Bytes > SmallBytesMax:
		return largeWriteReserve, (req.Class == Write || req.Class == Unsized) && t.draw(r, largeWriteReserve, req.Bytes, req.Bytes)
	default:
		return req.Class.reserve(), t.draw(r, req.Class.reserve(), req.Bytes, reserveHeadroom*req.Bytes)
	}
}
