package meter

import (
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/quota"
)

// adminTenantsMax limits tracking to the most recently active tenants.
const adminTenantsMax = 10_000

// adminRate limits a tenant's administrative actions per node. Each action changes the shared catalog, and
// most add a permanent audit log entry.
//
//nolint:gochecknoglobals // a constant in all but its type
var adminRate = quota.Rate{PerSecond: 5, Burst: 1_000}

// adminLimiter rate-limits administrative actions separately from requests_per_second, so that a throttled
// tenant can still revoke a key.
type adminLimiter struct {
	mu     sync.Mutex
	tenant *simplelru.LRU[tenancy.TenantRef, *quota.Bucket]
}

func newAdminLimiter() *adminLimiter {
	kept, _ := simplelru.NewLRU[tenancy.TenantRef, *quota.Bucket](adminTenantsMax, nil) // it fails for a size of 0 alone
	return &adminLimiter{tenant: kept}
}

// AdmitAdmin admits an administrative action of the tenant, or rejects it with a *tenancy.QuotaError.
func (m *Meter) AdmitAdmin(tenant tenancy.TenantRef) error {
	if m == nil {
		return nil
	}
	return m.adminLimiter.admit(tenant, m.cfg.Now())
}

func (a *adminLimiter) admit(tenant tenancy.TenantRef, now time.Time) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	bucket, ok := a.tenant.Get(tenant)
	if !ok {
		full := quota.NewBucket(adminRate, now)
		bucket = &full
		a.tenant.Add(tenant, bucket)
	}
	if bucket.Take(1, now) {
		return nil
	}
	return &tenancy.QuotaError{Limit: "acts_per_second", Value: adminRate.PerSecond, RetryAfter: bucket.Wait(now)}
}
