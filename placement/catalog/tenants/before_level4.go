package tenants

import (
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// NamedUsageHour returns the first hour whose usage may be stored under the tenant's name, or 0 if there is none.
func NamedUsageHour(r *internalv1.TenantRecord) uint64 {
	if r.GetNumber() == 0 {
		return max(r.GetCreateTimeMs()/rules.HourMS, 1)
	}
	return r.GetNamedUsageHour()
}
