package node

import (
	"context"
	"errors"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/fair"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// suspendedBackoff is how long the schedules of a suspended or full tenant wait before they are checked again.
const suspendedBackoff = 30 * time.Second

// scheduleAdmission applies the tenants' limits to the schedules that are due on this node's shards.
type scheduleAdmission struct {
	catalog *catalog.Catalog
	meter   *meter.Meter
	// isFull reports whether a tenant may not add data, because of its totals.
	isFull func(tenancy.TenantID) bool
}

// dueTenant is a tenant with schedules that are due.
type dueTenant struct {
	terms        []namespaces.Terms
	timers, runs []int // the number due in each namespace
	all          int
	meter        *meter.Tenant
	full         bool
}

// termsOf implements shards.Terms. It reads the tenants' limits from the catalog, and meters the messages sent.
func (a scheduleAdmission) termsOf(ctx context.Context, due []machine.DueSchedules, slots int) ([]*internalv1.NamespaceTerms, func([]*internalv1.NamespaceSent)) {
	namespaces, byNamespace := make([]tenancy.NamespaceID, len(due)), make(map[uint64]machine.DueSchedules, len(due))
	for i, one := range due {
		namespaces[i], byNamespace[uint64(one.Namespace)] = one.Namespace, one
	}
	tenants, metered := a.dueTenants(a.catalog.TermsOf(ctx, namespaces), byNamespace)
	return divideSlots(tenants, slots), func(sent []*internalv1.NamespaceSent) {
		for _, one := range sent {
			for _, bytes := range one.GetBytes() {
				metered[one.GetNamespaceId()].Sent(int(bytes)) // nil if the namespace's tenant was not found in time
			}
		}
	}
}

// ownersOf implements host.Owners.
func (a scheduleAdmission) ownersOf(ctx context.Context, namespaces []tenancy.NamespaceID) map[tenancy.NamespaceID]tenancy.TenantID {
	owners := make(map[tenancy.NamespaceID]tenancy.TenantID, len(namespaces))
	for _, terms := range a.catalog.TermsOf(ctx, namespaces) {
		owners[tenancy.NamespaceID(terms.GetNamespaceId())] = terms.Tenant.ID
	}
	return owners
}

// dueTenants groups the due schedules by tenant, in namespace order. It also returns each namespace's meter.
func (a scheduleAdmission) dueTenants(found []namespaces.Terms, due map[uint64]machine.DueSchedules) (tenants []*dueTenant, metered map[uint64]*meter.Tenant) {
	byNumber := make(map[tenancy.TenantNumber]*dueTenant)
	metered = make(map[uint64]*meter.Tenant, len(found))
	for _, terms := range found {
		t := byNumber[terms.Tenant.Number]
		if t == nil {
			// An error means that this node tracks too many tenants. The resulting nil meter admits everything.
			counted, _ := a.meter.Tenant(&tenancy.Principal{Tenant: terms.Tenant.ID, Number: terms.Tenant.Number, Limits: terms.Tenant.Limits})
			t = &dueTenant{meter: counted, full: a.isFull(terms.Tenant.ID)}
			byNumber[terms.Tenant.Number], tenants = t, append(tenants, t)
		}
		here := due[terms.GetNamespaceId()]
		t.terms, t.timers, t.runs = append(t.terms, terms), append(t.timers, here.Timers), append(t.runs, here.Runs)
		t.all += here.Timers
		metered[terms.GetNamespaceId()] = t.meter
	}
	return tenants, metered
}

// divideSlots divides the slots of a command fairly among tenants.
func divideSlots(tenants []*dueTenant, slots int) (all []*internalv1.NamespaceTerms) {
	wants := make([]int, len(tenants))
	for i, t := range tenants {
		wants[i] = t.all
	}
	for i, slots := range fair.Divide(slots, wants) {
		all = append(all, tenants[i].admit(slots)...)
	}
	return all
}

// admit divides a tenant's slots among its namespaces, and admits as many runs as its rate limits allow. The
// remaining runs are retried one by one, at the tenant's request rate.
func (t *dueTenant) admit(slots int) []*internalv1.NamespaceTerms {
	terms := make([]*internalv1.NamespaceTerms, len(t.terms))
	var later, apart time.Duration
	for i, slots := range fair.Divide(slots, t.timers) {
		of, runs := t.terms[i].NamespaceTerms, uint32(min(slots, t.runs[i]))
		terms[i], of.Turns = of, uint32(slots)
		for later == 0 && of.GetRuns() < runs {
			if later, apart = t.admitOne(t.terms[i].Tenant); later == 0 {
				of.Runs++
			}
		}
		of.LaterMs, of.ApartMs = uint32(later.Milliseconds()), uint32(apart.Milliseconds())
		later += time.Duration(runs-of.GetRuns()) * apart
	}
	return terms
}

// admitOne admits one run, or returns the retry delay and the spacing between further retries.
func (t *dueTenant) admitOne(tenant *tenants.Tenant) (later, apart time.Duration) {
	if tenant.State != tenants.Active || t.full {
		return suspendedBackoff, 0
	}
	err := t.meter.AdmitScheduled()
	if err == nil {
		return 0, 0
	}
	if over, ok := errors.AsType[*tenancy.QuotaError](err); ok {
		later = over.RetryAfter
	}
	return max(later, 100*time.Millisecond), time.Second / time.Duration(max(tenant.Limits.RequestsPerSecond, 1))
}
