package replica

import (
	"math"
	"time"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// writesFade is the time constant with which writes stop counting. It is about as long as a response is stored.
	writesFade = 15 * time.Minute
	// A tenant's writes are reported from writesReportedMin bytes on, and forgotten below writesKeptMin.
	writesReportedMin = 1 << 20
	writesKeptMin     = 1 << 10
)

// recentWrites estimates the disk space that each tenant uses without storing anything: responses that are kept for retries, and
// deleted data that the store has not reclaimed yet, or that a snapshot still needs. It is empty after a restart.
type recentWrites struct{ byTenant map[machine.TenantKey]*writes }

type writes struct {
	namespace tenancy.NamespaceID
	bytes     float64
	at        time.Time
}

func (w *writes) fade(now time.Time) {
	if passed := now.Sub(w.at); passed >= time.Second { // most writes skip the computation
		w.bytes, w.at = w.bytes*math.Exp(-passed.Seconds()/writesFade.Seconds()), now
	}
}

// add counts a namespace's writes, and returns whether its tenant has written enough to be reported.
func (r *recentWrites) add(size machine.Size, now time.Time) bool {
	w := r.byTenant[size.Tenant]
	if w == nil {
		if r.byTenant == nil {
			r.byTenant = make(map[machine.TenantKey]*writes)
		}
		w = &writes{at: now}
		r.byTenant[size.Tenant] = w
	}
	w.fade(now)
	w.namespace, w.bytes = size.Namespace, w.bytes+float64(size.WrittenBytes)
	return w.bytes >= writesReportedMin
}

// addTo sets WrittenBytes in a list, and appends the tenants that the list lacks.
func (r *recentWrites) addTo(list []TenantSize, now time.Time) []TenantSize {
	reported := make(map[machine.TenantKey]*writes)
	for tenant, w := range r.byTenant {
		if w.fade(now); w.bytes >= writesReportedMin {
			reported[tenant] = w
		} else if w.bytes < writesKeptMin {
			delete(r.byTenant, tenant)
		}
	}
	for i := range list {
		if w := reported[list[i].Tenant]; w != nil {
			list[i].WrittenBytes = uint64(w.bytes)
			delete(reported, list[i].Tenant)
		}
	}
	for tenant, w := range reported {
		list = append(list, TenantSize{Tenant: tenant, Namespace: w.namespace, WrittenBytes: uint64(w.bytes)})
	}
	return list
}
