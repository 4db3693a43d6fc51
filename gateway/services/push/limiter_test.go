package push

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tenancy"
)

func TestHangingPushTargetsLeaveCapacityForOtherTenants(t *testing.T) {
	t.Parallel()
	l, none := newLimiter(ConcurrencyDefault, newMetrics(nil)), &tenancy.Limits{}
	var accounts []*account
	for i := range 1000 {
		a := l.open(tenancy.TenantID(strconv.Itoa(i)), nil)
		for more := true; more; {
			more = l.reserve(a, none, demand{requests: 100, weight: 1}).requests > 0
		}
		require.Positive(t, a.requests)
		accounts = append(accounts, a)
	}
	require.Less(t, l.used[sharedPool], ConcurrencyDefault/4)
	healthy := l.open("healthy", nil)
	require.Equal(t, 100, l.reserve(healthy, none, demand{requests: 1, weight: 100}).weight, "even the largest message fits")
	require.Equal(t, 100, l.reserve(healthy, none, demand{requests: 100, weight: 1, fast: true}).requests)
	for _, a := range append(accounts, healthy) {
		l.close(a)
	}
	require.Zero(t, l.used)
	require.Empty(t, l.tenants)
}

func TestQueuesOfATenantTakeTurnsAtTheConcurrencyLimit(t *testing.T) {
	t.Parallel()
	l, limits := newLimiter(ConcurrencyDefault, newMetrics(nil)), &tenancy.Limits{PushConcurrencyMax: 2}
	woken, d := make(chan struct{}, 1), demand{requests: 10, weight: 1, waits: true}
	busy, other := l.open("acme", nil), l.open("acme", woken)
	require.Equal(t, 2, l.reserve(busy, limits, d).requests)
	require.Zero(t, l.reserve(other, limits, d).requests)
	l.release(busy, 1, 1)
	require.Len(t, woken, 1)
	require.Zero(t, l.reserve(busy, limits, d).requests)
	require.Equal(t, 1, l.reserve(other, limits, d).requests)
}

func TestOnlyStartedPushRequestsCountTowardTheRateLimit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, limits := newLimiter(ConcurrencyDefault, newMetrics(nil)), &tenancy.Limits{PushesPerSecond: 4}
		a, d := l.open("acme", nil), demand{requests: 10, weight: 1}
		require.Equal(t, 4, l.reserve(a, limits, d).requests)
		l.refund(a, 3, 3)
		l.release(a, 1, 1)
		require.Equal(t, 3, l.reserve(a, limits, d).requests)
		<-time.After(l.reserve(a, limits, d).retry)
		require.Equal(t, 1, l.reserve(a, limits, d).requests)
	})
}

func TestUsageIncludesTheNumberAndRateOfPushRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &Sender{limiter: newLimiter(ConcurrencyDefault, newMetrics(nil))}
		a := s.limiter.open("tenant", nil)
		for range 300 {
			s.limiter.release(a, a.requests, a.weight())
			<-time.After(100 * time.Millisecond)
			s.limiter.reserve(a, &tenancy.Limits{}, demand{requests: 10, weight: 1})
			s.limiter.refund(a, 6, 6)
		}
		running, rate := s.Usage("tenant")
		require.Equal(t, 4, running)
		require.InDelta(t, 40, rate, 1)
	})
}
