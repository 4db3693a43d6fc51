// Package compare runs the same load on Flotilla and on etcd or another version: -workloads, -steady, -watches, -restart,
// -idle and -plots.
package compare

import "github.com/flotillakv/flotilla/tests/bench/internal/harness"

// Scenario runs this package's measurements.
type Scenario struct {
	*harness.Bench
	report report
}

// report is this package's part of the -json output.
type report struct {
	harness.Header
	Comparison []comparison                `json:"comparison,omitempty"`
	Steady     *harness.Both[steadyResult] `json:"steady,omitempty"`
	Watch      *watchRow                   `json:"watch,omitempty"`
	Memory     []memoryRow                 `json:"memory,omitempty"`
	Idle       *harness.Both[idleResult]   `json:"idle,omitempty"`
	Restart    *harness.Both[restarted]    `json:"restart,omitempty"`
	Plots      []comparison                `json:"plots,omitempty"`
}

// New creates a Scenario whose results are included in the report of b.
func New(b *harness.Bench) *Scenario {
	s := &Scenario{Bench: b, report: report{Header: b.Header}}
	b.AddResults(&s.report)
	return s
}
