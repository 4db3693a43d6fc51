package push

import (
	"cmp"
	"container/list"
	"math"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/shards/fair"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/quota"
)

// A node's capacity is divided into pools, so that targets that hang cannot use all of it.
const (
	// firstPool has half of the capacity, and gives each tenant one request.
	firstPool = iota
	// fastPool has a quarter, for targets whose last request was quick.
	fastPool
	// sharedPool has a quarter, for all targets.
	sharedPool
	poolCount
)

const (
	// recheckAfter is how often a tenant checks for capacity that other tenants have released.
	recheckAfter = time.Second
	// rateWaitMin lets tokens accumulate, so that a throttled tenant still receives in batches.
	rateWaitMin = 20 * time.Millisecond
	// rateWindow is the time constant of the reported request rate.
	rateWindow = 5 * time.Second
)

// limiter enforces the limits of the node and its tenants. Capacity is measured in queue.PushWeight.
type limiter struct {
	metrics *metrics
	size    [poolCount]int

	mu       sync.Mutex
	used     [poolCount]int
	accounts int
	tenants  map[tenancy.TenantID]*tenantUsage
}

type usage struct {
	requests int
	weights  [poolCount]int
}

func (u *usage) weight() int {
	return u.weights[firstPool] + u.weights[fastPool] + u.weights[sharedPool]
}

type tenantUsage struct {
	usage
	id       tenancy.TenantID
	accounts int
	tokens   quota.Bucket
	// rate is a moving average of the requests per second, as of rateAt.
	rate   float64
	rateAt time.Time
	// waiting has the accounts that got nothing, in FIFO order, so that a busy queue cannot starve the others.
	waiting list.List
}

// An account is the capacity that one worker or test holds.
type account struct {
	usage
	tenant   *tenantUsage
	wake     chan<- struct{}
	position *list.Element
}

// A demand asks for capacity.
type demand struct {
	// requests is the maximum number of requests, and weight the expected weight of each.
	requests, weight int
	fast             bool
	// waits joins the tenant's wait queue if nothing is available.
	waits bool
}

// A grant is reserved capacity. If it is empty, retry is when to ask again, or 0 to wait for a wake-up.
type grant struct {
	requests, weight int
	retry            time.Duration
}

func newLimiter(capacity int, m *metrics) *limiter {
	quarter := max(capacity/4, 1)
	return &limiter{metrics: m, size: [poolCount]int{2 * quarter, quarter, quarter}, tenants: make(map[tenancy.TenantID]*tenantUsage)}
}

// open returns an account, which must be closed, or nil if the tenant has its share of workers.
func (l *limiter) open(id tenancy.TenantID, wake chan<- struct{}) *account {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := l.tenants[id]
	if t == nil {
		t = &tenantUsage{id: id, tokens: quota.NewBucket(quota.Rate{}, time.Now())}
		l.tenants[id] = t
	} else if !fair.Fits(t.accounts, 1, l.accounts, workersMax, workersMax) {
		l.metrics.postponed(byTenant)
		return nil
	}
	t.accounts++
	l.accounts++
	return &account{tenant: t, wake: wake}
}

// reserve grants as much of a demand as the limits allow. An empty demand leaves the wait queue.
func (l *limiter) reserve(a *account, limits *tenancy.Limits, d demand) (g grant) {
	l.mu.Lock()
	defer l.mu.Unlock()
	t := a.tenant
	if d.requests > 0 && t.waiting.Front() == a.position { // it is first, or nobody waits
		g = l.take(a, limits, d)
	}
	switch {
	case g.requests > 0 || d.requests == 0 || !d.waits:
		a.stopWaiting()
	case a.position == nil:
		a.position = t.waiting.PushBack(a)
	}
	return g
}

// release returns the capacity of finished requests.
func (l *limiter) release(a *account, requests, weight int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.free(a, requests, weight)
	a.wakeNext()
}

// refund returns capacity that was reserved but not used.
func (l *limiter) refund(a *account, requests, weight int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	a.tenant.spend(-requests)
	l.free(a, requests, weight)
	a.wakeNext()
}

func (l *limiter) close(a *account) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.free(a, a.requests, a.weight())
	a.stopWaiting()
	a.wakeNext()
	l.accounts--
	if a.tenant.accounts--; a.tenant.accounts == 0 {
		delete(l.tenants, a.tenant.id)
	}
}

// Usage returns a tenant's running requests on this node, and their recent rate.
func (s *Sender) Usage(id tenancy.TenantID) (requests int, perSecond float64) {
	s.limiter.mu.Lock()
	defer s.limiter.mu.Unlock()
	if t := s.limiter.tenants[id]; t != nil {
		return t.requests, t.decayedRate(time.Now())
	}
	return 0, 0
}

func (l *limiter) take(a *account, limits *tenancy.Limits, d demand) grant {
	t, now := a.tenant, time.Now()
	rate := quota.Rate{PerSecond: uint64(limits.PushesPerSecond), Burst: uint64(limits.PushesPerSecond)}
	t.tokens.SetRate(rate, now)
	if !rate.Unlimited() {
		d.requests = int(min(float64(d.requests), t.tokens.Level(now)))
	}
	if limits.PushConcurrencyMax > 0 {
		d.requests = min(d.requests, limits.PushConcurrencyMax-t.requests)
	}
	if d.requests <= 0 {
		l.metrics.postponed(byTenant)
		return grant{retry: max(cmp.Or(t.tokens.Wait(now), recheckAfter), rateWaitMin)}
	}
	found := l.available(t, d)
	if found.weight() < d.weight {
		l.metrics.postponed(byNode)
		return grant{retry: recheckAfter}
	}
	for pool, weight := range found.weights {
		l.add(a, pool, weight)
	}
	g := grant{requests: min(d.requests, found.weight()), weight: found.weight()}
	a.requests += g.requests
	t.requests += g.requests
	t.spend(g.requests)
	return g
}

// available returns how much each pool can contribute to a demand.
func (l *limiter) available(t *tenantUsage, d demand) (found usage) {
	if t.weights[firstPool] == 0 && l.used[firstPool] < l.size[firstPool] {
		found.weights[firstPool] = 1
	}
	for pool := fastPool; pool < poolCount; pool++ {
		if pool == fastPool && !d.fast {
			continue
		}
		more := d.requests*d.weight - found.weight()
		for more > 0 && t.weights[pool]+more > fair.Share(l.size[pool]-l.used[pool]-more, l.size[pool]) {
			more = more * 3 / 4
		}
		found.weights[pool] = more
	}
	// One large message may exceed the tenant's share. Otherwise it could never be sent.
	fits := l.used[sharedPool] == 0 || 2*d.weight <= l.size[sharedPool]-l.used[sharedPool]
	if missing := d.weight - found.weight(); missing > 0 && t.requests == 0 && fits {
		found.weights[sharedPool] += missing
	}
	return found
}

// free returns the most contended capacity first.
func (l *limiter) free(a *account, requests, weight int) {
	a.requests -= requests
	a.tenant.requests -= requests
	for pool := poolCount - 1; pool >= 0; pool-- {
		part := min(weight, a.weights[pool])
		l.add(a, pool, -part)
		weight -= part
	}
}

func (l *limiter) add(a *account, pool, weight int) {
	a.weights[pool] += weight
	a.tenant.weights[pool] += weight
	l.used[pool] += weight
}

func (t *tenantUsage) spend(requests int) {
	now := time.Now()
	t.rate, t.rateAt = t.decayedRate(now)+float64(requests)/rateWindow.Seconds(), now
	if !t.tokens.Rate().Unlimited() {
		t.tokens.Spend(float64(requests), now)
	}
}

func (t *tenantUsage) decayedRate(now time.Time) float64 {
	return max(0, t.rate*math.Exp(-now.Sub(t.rateAt).Seconds()/rateWindow.Seconds()))
}

func (a *account) stopWaiting() {
	if a.position != nil {
		a.tenant.waiting.Remove(a.position)
		a.position = nil
		a.wakeNext()
	}
}

// wakeNext wakes the tenant's first waiting account, unless that is a.
func (a *account) wakeNext() {
	if first := a.tenant.waiting.Front(); first != nil && first != a.position {
		next, _ := first.Value.(*account)
		poke(next.wake)
	}
}
