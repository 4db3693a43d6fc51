package intercept

import (
	"sync"

	"github.com/flotillakv/flotilla/tenancy"
)

// Streams counts the streams that each tenant has open. The zero value is ready for use.
type Streams struct {
	mu       sync.Mutex
	byTenant map[tenancy.TenantID]int
}

// Open counts a stream of a tenant until end is called. It returns false if the tenant has as many as it may; 0 is no
// limit.
func (s *Streams) Open(tenant tenancy.TenantID, most int) (end func(), ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if most > 0 && s.byTenant[tenant] >= most {
		return nil, false
	}
	if s.byTenant == nil {
		s.byTenant = make(map[tenancy.TenantID]int)
	}
	s.byTenant[tenant]++
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.byTenant[tenant]--; s.byTenant[tenant] == 0 {
			delete(s.byTenant, tenant)
		}
	}, true
}
