package meter

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/tenancy/quota"
)

// A lane holds the tokens that this gateway has prefetched for one of a tenant's rates. They come from the tenant's home node,
// which holds the shared bucket. Like quota.Ask, a lane keeps running totals. Unless a field says otherwise, amounts are in units
// of 1/quota.Milli of a token.
type lane struct {
	// spent is the total that has been spent, and limit is the total that may be spent. Their difference is the available
	// balance.
	spent, limit atomic.Int64
	// refused is the number of tokens that rejected requests would have needed since the last quota request.
	refused atomic.Int64
	// low is the balance below which a refill is urgent.
	low atomic.Int64
	// retryAt is when the tenant's shared bucket is expected to have a token again, in Unix nanoseconds.
	retryAt atomic.Int64
	// ahead is the highest value to which the lane's limit may be raised on credit, that is, without a grant from the home
	// node. It is based on the last reported balance of the shared bucket. Credit is needed because grants lag behind rising
	// demand.
	ahead atomic.Int64
	// idle is set if the lane has no tokens only because there was no demand. The next request may then be admitted on credit.
	idle atomic.Bool

	// The tenant's mu guards the fields below.

	// told is the total of all tokens granted so far. self is the part of that total that the gateway granted itself. The
	// lane's limit is higher than told while the lane uses credit.
	told, self int64
	// These fields describe the last quota request. asked is the total spending that it reported, and want is the amount that it
	// requested. before is the demand, spent or rejected, in the interval that led up to it.
	asked, want, before int64
	// peak is the highest demand in one polling interval since the lane started to reject requests. peakAt is the last time at
	// which the demand was at least half as high.
	peak   int64
	peakAt time.Time
	// begins is set when an idle lane becomes active, and is cleared by the lane's next quota request.
	begins bool
	// remote is set if the tenant's home node is in another region.
	remote bool
	// level is the number of tokens that the shared bucket held at the time levelAt. It is unknown if levelAt is zero.
	level   float64
	levelAt time.Time
	// selfAt is when the gateway last granted itself tokens. It is zero while the tenant's home node is reachable.
	selfAt time.Time
}

// tokens converts whole tokens to the lane's unit.
func tokens(n int) int64 { return int64(n) * quota.Milli }

// take spends n tokens and returns true if at least one token is available. The balance may become negative.
func (l *lane) take(n int) bool {
	for {
		spent := l.spent.Load()
		if spent+quota.Milli > l.limit.Load() {
			return false
		}
		if l.spent.CompareAndSwap(spent, spent+tokens(n)) {
			return true
		}
	}
}

// refund takes back up to n spent tokens. Reported spending stays, because running totals must not decrease. The caller must hold
// the tenant's mu.
func (l *lane) refund(n int) { l.spent.Add(-min(tokens(n), l.spent.Load()-l.asked)) }

// has reports whether at least one token is available.
func (l *lane) has() bool { return l.spent.Load()+quota.Milli <= l.limit.Load() }

// isLow reports whether a refill is urgent.
func (l *lane) isLow() bool { return l.limit.Load()-l.spent.Load() < l.low.Load() }

// retryAfter estimates how long it will take until a token is available. It takes into account debt that has not been reported to
// the tenant's home node yet.
func (l *lane) retryAfter(rate quota.Rate, now time.Time) time.Duration {
	unreported := float64(l.spent.Load()-l.limit.Load()) / quota.Milli
	return max(time.Duration(l.retryAt.Load()-now.UnixNano()), min(rate.Until(unreported), time.Minute))
}

// lend activates an idle lane by giving it credit, which it can spend before the first grant arrives. The credit is the
// estimated balance of the shared bucket, but no more than creditMax.
func (l *lane) lend(rate quota.Rate, now time.Time) {
	credit := float64(l.creditMax(rate)) / quota.Milli
	if !l.levelAt.IsZero() {
		credit = min(credit, l.level+rate.Over(now.Sub(l.levelAt)))
	}
	spent := l.spent.Load()
	owed := max(spent-l.told, 0) // earlier credit that no grant has covered yet
	l.limit.Store(spent + max(int64(credit*quota.Milli)-owed, 0))
	l.low.Store(0)
	l.begins = true
	l.idle.Store(false)
}

// mayLend reports whether the lane may be able to get more tokens on credit.
func (l *lane) mayLend() bool { return l.idle.Load() || l.ahead.Load() > l.limit.Load() }

// creditMax returns the largest amount that the lane may spend on credit, without a grant.
func (l *lane) creditMax(rate quota.Rate) int64 {
	if l.remote {
		return accrued(rate, remoteCreditFor)
	}
	return accrued(rate, creditFor)
}

// accrued returns the amount that a rate yields in a period, but at least one token.
func accrued(rate quota.Rate, period time.Duration) int64 {
	return int64(max(rate.Over(period), 1) * quota.Milli)
}

// learn records how many tokens the shared bucket holds.
func (l *lane) learn(level float64, now time.Time) { l.level, l.levelAt = level, now }

// ask builds the next quota request for the lane, and remembers the spending that it reports. The ahead parameter is the number
// of quota requests that have no response yet, including the new request.
func (l *lane) ask(rate quota.Rate, urgent bool, ahead int64, now time.Time) quota.Ask {
	spent := l.spent.Load()
	refused := l.refused.Swap(0)
	demand := spent - l.asked + refused
	// Request enough tokens to cover the current demand until the response to this request arrives.
	want := max((ahead+1)*demand, ahead*l.before)
	want = max(want, l.expectedRetries(demand, refused > 0, now))
	if urgent {
		want = max(want, 2*l.want)
	}
	if l.begins { // the lane has just become active, so its demand is still unknown
		want, l.begins = max(want, accrued(rate, creditFor)), false
	}
	l.asked, l.before = spent, demand
	l.want = min(want, int64(2*rate.Full())*quota.Milli)
	return quota.Ask{Spent: spent, Granted: l.told, Self: l.self, Want: l.want}
}

// retriesWithin is how long rejected clients are expected to take to retry. A Retry-After header is rounded up to a whole second,
// so this is one second plus a margin.
const retriesWithin = 1500 * time.Millisecond

// expectedRetries returns how many tokens the lane should hold for the retries of rejected clients. Such clients tend to retry at
// the same time. If the lane returned its tokens between two bursts of retries, each burst could spend only the lane's credit, no
// matter how many tokens the shared bucket has.
func (l *lane) expectedRetries(demand int64, rejected bool, now time.Time) int64 {
	if now.Sub(l.peakAt) > retriesWithin {
		l.peak = 0
	}
	if (rejected || l.peak > 0) && 2*demand >= l.peak {
		l.peak, l.peakAt = max(l.peak, demand), now
	}
	// Take at most half of the available tokens, because the clients may retry on another gateway.
	return min(2*l.peak, (int64(l.level*quota.Milli)+l.told-l.spent.Load())/2)
}

// grant applies the response to the last quota request.
func (l *lane) grant(rate quota.Rate, granted int64, level float64, now time.Time) {
	l.told, l.selfAt = granted, time.Time{}
	l.learn(level, now)
	l.limit.Store(granted)
	l.ahead.Store(granted + min(int64(level*quota.Milli), l.creditMax(rate)))
	l.retryAt.Store(now.Add(rate.Until(1 - level)).UnixNano())
	if l.want == 0 {
		l.idle.Store(true)
	}
	if granted-l.asked < l.want { // the shared bucket is empty, so an urgent refill would not help
		l.low.Store(math.MinInt64)
	} else {
		l.low.Store(l.want / 2)
	}
}

// grantSelf grants the gateway its share of a rate while the tenant's home node is unreachable. The part parameter is the number
// of nodes that share the rate.
func (l *lane) grantSelf(rate quota.Rate, part int, now time.Time) {
	rate.PerSecond = max(rate.PerSecond/uint64(part), 1)
	rate.Burst /= uint64(part)
	since := now.Sub(l.selfAt)
	if l.selfAt.IsZero() {
		since = 0
	}
	l.selfAt = now
	headroom := int64(rate.Full()*quota.Milli) - (l.told - l.spent.Load())
	more := min(int64(rate.Over(since)*quota.Milli), max(headroom, 0))
	l.self += more
	l.told += more
	l.limit.Store(l.told)
	l.ahead.Store(l.told)
	l.low.Store(math.MinInt64)
	l.retryAt.Store(now.Add(rate.Until(float64(quota.Milli+l.spent.Load()-l.told) / quota.Milli)).UnixNano())
	if l.want == 0 {
		l.idle.Store(true)
	}
}

// forget resets the lane's balance and demand to zero. It is called while the rate is unlimited.
func (l *lane) forget() {
	spent := l.spent.Load()
	l.told, l.asked, l.want, l.before = spent, spent, 0, 0
	l.limit.Store(spent)
	l.ahead.Store(spent)
	l.idle.Store(true)
}

// isSettled reports whether the lane is idle and all of its spending has been reported and covered by grants.
func (l *lane) isSettled() bool {
	return l.idle.Load() && l.spent.Load() <= l.asked && l.asked <= l.told
}
