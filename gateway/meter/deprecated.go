package meter

import "github.com/flotillakv/flotilla/tenancy"

// Act is the former name of AdmitAdmin.
//
// Deprecated: Use AdmitAdmin.
func (m *Meter) Act(tenant tenancy.TenantRef) error { return m.AdmitAdmin(tenant) }
