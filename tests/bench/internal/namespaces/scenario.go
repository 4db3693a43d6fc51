// Package namespaces measures the memory and restart time of a node with many namespaces (-namespaces).
package namespaces

import "github.com/flotillakv/flotilla/tests/bench/internal/harness"

// Scenario runs this package's measurements.
type Scenario struct {
	*harness.Bench
	report report
}

// report is this package's part of the -json output.
type report struct {
	Namespaces *namespacesResult `json:"namespaces,omitempty"`
}

// New creates a Scenario whose results are included in the report of b.
func New(b *harness.Bench) *Scenario {
	s := &Scenario{Bench: b}
	b.AddResults(&s.report)
	return s
}
