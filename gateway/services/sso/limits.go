package sso

import (
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/time/rate"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/tenancy"
)

// The limits for a node's concurrent sign-ins, and separately for its refreshes.
const (
	slotsOfTenant = 16
	slotsOfNode   = 1024
)

// listingsOfNode limits a node's concurrent session listings. With two, one tenant cannot delay another's revocation.
const listingsOfNode = 2

// slots limits the calls that wait for providers, so that a slow provider affects only its own tenant.
type slots struct{ tenants, node intercept.Streams }

func (s *slots) take(tenant tenancy.TenantID) (release func(), err error) {
	releaseTenant, ok := s.tenants.Open(tenant, slotsOfTenant)
	if ok && tenant == "" {
		return releaseTenant, nil // tenants cannot lock the operators out
	}
	if ok {
		if releaseNode, ok := s.node.Open("", slotsOfNode); ok {
			return func() { releaseNode(); releaseTenant() }, nil
		}
		releaseTenant()
	}
	return nil, &tenancy.QuotaError{Limit: "concurrent sign-ins", Value: slotsOfTenant, RetryAfter: time.Second}
}

// rateLimiter limits each tenant's sign-ins on a node, because each adds a permanent audit log entry.
type rateLimiter struct {
	every   time.Duration
	burst   int
	tenants *lru.Cache[tenancy.TenantID, *rate.Limiter]
}

func newRateLimiter(every time.Duration, burst int) *rateLimiter {
	tenants, _ := lru.New[tenancy.TenantID, *rate.Limiter](cachedMax) // fails only for a size of 0
	return &rateLimiter{every, burst, tenants}
}

func (l *rateLimiter) allow(tenant tenancy.TenantID, now time.Time) bool {
	limiter := rate.NewLimiter(rate.Every(l.every), l.burst)
	if existing, ok, _ := l.tenants.PeekOrAdd(tenant, limiter); ok {
		limiter = existing
	}
	return limiter.AllowN(now, 1)
}
