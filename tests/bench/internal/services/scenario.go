// Package services measures the service registry (-services) and the load balancer (-balancer).
package services

import "github.com/flotillakv/flotilla/tests/bench/internal/harness"

// Scenario runs this package's measurements.
type Scenario struct {
	*harness.Bench
	report report
}

// report is this package's part of the -json output.
type report struct {
	Services *servicesResult  `json:"services,omitempty"`
	Balancer []balancerResult `json:"balancer,omitempty"`
}

// New creates a Scenario whose results are included in the report of b.
func New(b *harness.Bench) *Scenario {
	s := &Scenario{Bench: b}
	b.AddResults(&s.report)
	return s
}
