package node

import (
	"context"
	"errors"
	"time"

	"github.com/flotillakv/flotilla/catalog"
	"github.com/flotillakv/flotilla/gateway/meter"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/fair"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// suspendedRest is how long schedules of a suspended tenant rest until they look again.
const suspendedRest = 30 * time.Second

// scheduleAdmission applies the tenants' limits to the schedules that are due on this node's shards.
type scheduleAdmission struct {
	catalog *catalog.Catalog
	meter   *meter.Meter
}

// dueTenant is a tenant with schedules that are due.
type dueTenant struct {
	terms        []catalog.Terms
	timers, runs []int // that are due, for each namespace
	all          int
	meter        *meter.Tenant
}

// termsOf implements shards.Terms: the catalog knows what holds for tenants, and the meter counts what their schedules
// send.
func (a scheduleAdmission) termsOf(ctx context.Context, due []machine.DueSchedules, turns int) ([]*internalv1.NamespaceTerms, func([]*internalv1.NamespaceSent)) {
	namespaces, byNamespace := make([]tenancy.NamespaceID, len(due)), make(map[uint64]machine.DueSchedules, len(due))
	for i, one := range due {
		namespaces[i], byNamespace[uint64(one.Namespace)] = one.Namespace, one
	}
	tenants, metered := a.dueTenants(a.catalog.TermsOf(ctx, namespaces), byNamespace)
	return takeTurns(tenants, turns), func(sent []*internalv1.NamespaceSent) {
		for _, one := range sent {
			for _, bytes := range one.GetBytes() {
				metered[one.GetNamespaceId()].Sent(int(bytes)) // it is nil where nobody knew in time whose namespace it is
			}
		}
	}
}

// dueTenants are the tenants that have schedules which are due, in the order of their namespaces, and who is to be charged for
// each of these.
func (a scheduleAdmission) dueTenants(found []catalog.Terms, due map[uint64]machine.DueSchedules) (tenants []*dueTenant, metered map[uint64]*meter.Tenant) {
	byNumber := make(map[tenancy.TenantNumber]*dueTenant)
	metered = make(map[uint64]*meter.Tenant, len(found))
	for _, terms := range found {
		t := byNumber[terms.Tenant.Number]
		if t == nil {
			// The error says that there are too many to count at this node: its nil tenant lets everything in.
			counted, _ := a.meter.Tenant(&tenancy.Principal{Tenant: terms.Tenant.ID, Number: terms.Tenant.Number, Limits: terms.Tenant.Limits})
			t = &dueTenant{meter: counted}
			byNumber[terms.Tenant.Number], tenants = t, append(tenants, t)
		}
		here := due[terms.GetNamespaceId()]
		t.terms, t.timers, t.runs = append(t.terms, terms), append(t.timers, here.Timers), append(t.runs, here.Runs)
		t.all += here.Timers
		metered[terms.GetNamespaceId()] = t.meter
	}
	return tenants, metered
}

// takeTurns divides the turns of a command among tenants.
func takeTurns(tenants []*dueTenant, turns int) (all []*internalv1.NamespaceTerms) {
	wants := make([]int, len(tenants))
	for i, t := range tenants {
		wants[i] = t.all
	}
	for i, turns := range fair.Divide(turns, wants) {
		all = append(all, tenants[i].admit(turns)...)
	}
	return all
}

// admit divides the turns of a tenant among its namespaces, and lets in as many runs as its rates allow. Those that are
// over them look again one after another, as fast as the tenant's requests are let in.
func (t *dueTenant) admit(turns int) []*internalv1.NamespaceTerms {
	terms := make([]*internalv1.NamespaceTerms, len(t.terms))
	var later, apart time.Duration
	for i, turns := range fair.Divide(turns, t.timers) {
		of, runs := t.terms[i].NamespaceTerms, uint32(min(turns, t.runs[i]))
		terms[i], of.Turns = of, uint32(turns)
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

// admitOne lets in one run, or says after how long to look again, and how long after that for the next one.
func (t *dueTenant) admitOne(tenant *catalog.Tenant) (later, apart time.Duration) {
	if tenant.State != catalog.TenantActive {
		return suspendedRest, 0
	}
	err := t.meter.Admit(1, 0)
	if err == nil {
		return 0, 0
	}
	if over, ok := errors.AsType[*tenancy.QuotaError](err); ok {
		later = over.RetryAfter
	}
	return max(later, 100*time.Millisecond), time.Second / time.Duration(max(tenant.Limits.RequestsPerSecond, 1))
}
