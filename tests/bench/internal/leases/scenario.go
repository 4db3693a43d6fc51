// Package leases measures leases, keys with a TTL and rate limit checks: -leases, -ttl-keys, -ttl-expiry and -beside-puts.
package leases

import "github.com/flotillakv/flotilla/tests/bench/internal/harness"

// Scenario runs this package's measurements.
type Scenario struct {
	*harness.Bench
	report report
}

// report is this package's part of the -json output.
type report struct {
	Leases     *leasesResult      `json:"leases,omitempty"`
	BesidePuts []besidePutsResult `json:"beside_puts,omitempty"`
	TTLKeys    *ttlKeysResult     `json:"ttl_keys,omitempty"`
	MassExpiry *massExpiryResult  `json:"mass_expiry,omitempty"`
}

// New creates a Scenario whose results are included in the report of b.
func New(b *harness.Bench) *Scenario {
	s := &Scenario{Bench: b}
	b.AddResults(&s.report)
	return s
}
