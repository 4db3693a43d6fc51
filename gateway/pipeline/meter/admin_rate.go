package meter

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/quota"
)

// adminTenantsMax is the number of tenants that an adminLimiter tracks. Beyond that, it forgets the least recently active tenant.
const adminTenantsMax = 10_000

// adminRate limits a tenant's administrative actions per node. Each action changes the shared catalog, and
// most add a permanent audit log entry.
//
//nolint:gochecknoglobals // the value is never modified
var adminRate = quota.Rate{PerSecond: 5, Burst: 1_000}

// auditedRate limits how many audit log entries a tenant's signed-in users can create on one node by changing data. It is
// separate from adminRate, so that a user's script cannot use up the rate that an administrator needs to revoke that user's
// session.
//
//nolint:gochecknoglobals // the value is never modified
var auditedRate = quota.Rate{PerSecond: 10, Burst: 5_000}

// monitoringRate limits the requests for usage and metrics that a node serves to a tenant while it is throttled.
//
//nolint:gochecknoglobals // the value is never modified
var monitoringRate = quota.Rate{PerSecond: 2, Burst: 10}

// An adminGroup is a set of credentials that share a bucket. A tenant's API keys with limits form their own group, so that they
// cannot keep an administrator from finding and revoking them.
type adminGroup struct {
	tenant      tenancy.TenantRef
	limitedKeys bool
}

func groupOf(p *tenancy.Principal) adminGroup { return adminGroup{p.Ref(), p.KeyLimits != nil} }

// adminLimiter rate-limits audited actions separately from requests_per_second, so that a throttled
// tenant can still revoke a key.
type adminLimiter struct {
	limit  string
	rate   quota.Rate
	mu     sync.Mutex
	tenant *simplelru.LRU[adminGroup, *quota.Bucket]
}

func newAdminLimiter(limit string, rate quota.Rate) *adminLimiter {
	kept, _ := simplelru.NewLRU[adminGroup, *quota.Bucket](adminTenantsMax, nil) // NewLRU fails only for a size of 0
	return &adminLimiter{limit: limit, rate: rate, tenant: kept}
}

// AdmitAdmin admits an administrative action, or rejects it with a *tenancy.QuotaError. It counts the actions of API keys with limits
// separately from the rest of their tenant.
func (m *Meter) AdmitAdmin(p *tenancy.Principal) error {
	if m == nil {
		return nil
	}
	return m.adminLimiter.admit(groupOf(p), 1, m.cfg.Now())
}

// AdmitMonitoring is AdmitRequest for a Call that reads usage or metrics. Within monitoringRate, it admits the whole call even if
// the tenant is throttled, so that the tenant can see why. The call's bytes are still charged.
func (m *Meter) AdmitMonitoring(ctx context.Context, p *tenancy.Principal, r Request) (Operation, error) {
	by, err := m.payerOf(p)
	if by.tenant == nil {
		return Operation{}, err
	}
	_, rejection := by.spend(Request{Class: Bulk, Count: r.Count, Bytes: r.Bytes}) // monitoringRate replaces the reserves
	if rejection != nil && m.monitoringLimiter.admit(groupOf(p), r.Count, m.cfg.Now()) != nil {
		return Operation{}, m.metrics.count(rejection)
	}
	by.tenant.countRequest(r.Count, r.Bytes)
	return Operation{payer: by, call: callFrom(Within(ctx)), class: r.Class}, nil
}

// AdmitAudited admits a signed-in user's request that can add up to the given number of entries to the audit log. It returns a
// *tenancy.QuotaError if the tenant has exceeded its rate of audit log entries.
func (m *Meter) AdmitAudited(tenant tenancy.TenantRef, entries int) error {
	if m == nil {
		return nil
	}
	return m.auditedLimiter.admit(adminGroup{tenant: tenant}, entries, m.cfg.Now())
}

func (a *adminLimiter) admit(tenant adminGroup, count int, now time.Time) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	bucket, ok := a.tenant.Get(tenant)
	if !ok {
		full := quota.NewBucket(a.rate, now)
		bucket = &full
		a.tenant.Add(tenant, bucket)
	}
	if bucket.Take(float64(count), now) {
		return nil
	}
	return &tenancy.QuotaError{Limit: a.limit, Value: a.rate.PerSecond, RetryAfter: bucket.Wait(now)}
}
