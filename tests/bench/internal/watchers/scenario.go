// Package watchers measures a fleet of processes that watch one service and one document (-watchers). Each has its own connection,
// and Flotilla's tenant has the standard plan. On etcd, the processes watch a prefix and a key.
package watchers

import (
	"context"
	"fmt"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// Scenario runs this package's measurements.
type Scenario struct {
	*harness.Bench
	report report
}

// report is this package's part of the -json output.
type report struct {
	Deploys   []deployResult   `json:"watchers_deploys,omitempty"`
	Documents []documentResult `json:"watchers_documents,omitempty"`
	Outages   []outageResult   `json:"watchers_outages,omitempty"`
}

// New creates a Scenario whose results are included in the report of b.
func New(b *harness.Bench) *Scenario {
	s := &Scenario{Bench: b}
	b.AddResults(&s.report)
	return s
}

// Measure runs the steps that -watchers-steps names.
func (b *Scenario) Measure(ctx context.Context) error {
	steps := map[string]func(context.Context) error{"deploy": b.measureDeploys, "scale": b.measureScale, "config": b.measureDocuments, "outage": b.measureOutages}
	for _, name := range b.Opts.WatchersSteps {
		step := steps[name]
		if step == nil {
			return fmt.Errorf("unknown step %q in -watchers-steps: expected deploy, scale, config or outage", name)
		}
		if err := step(ctx); err != nil {
			return fmt.Errorf("step %s: %w", name, err)
		}
	}
	return nil
}
