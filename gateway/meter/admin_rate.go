package meter

import (
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/quota"
)

// adminTenantsMax bounds the tenants whose acts are counted, the last ones that acted.
const adminTenantsMax = 10_000

// adminRate is how often the administrators of one tenant may act, on one node. Each
// act is a change of the catalog, which all tenants share, and most leave an entry in
// the audit log for ever.
//
//nolint:gochecknoglobals // a constant in all but its type
var adminRate = quota.Rate{PerSecond: 5, Burst: 1_000}

// adminLimiter holds tenants' administrators to a rate of their own: requests_per_second does
// not count what they do to the tenant, so that who is over it can still revoke a key.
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
