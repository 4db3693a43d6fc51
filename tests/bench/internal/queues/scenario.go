// Package queues measures queues: -queues, -sqs, -queue-depth and -queue-groups.
package queues

import "github.com/flotillakv/flotilla/tests/bench/internal/harness"

// Scenario runs this package's measurements.
type Scenario struct {
	*harness.Bench
	report report
}

// report is this package's part of the -json output.
type report struct {
	SQS         []sqsResult        `json:"sqs,omitempty"`
	Queues      []*queuesResult    `json:"queues,omitempty"`
	QueueDepth  *queueDepthResult  `json:"queue_depth,omitempty"`
	QueueGroups *queueGroupsResult `json:"queue_groups,omitempty"`
}

// New creates a Scenario whose results are included in the report of b.
func New(b *harness.Bench) *Scenario {
	s := &Scenario{Bench: b}
	b.AddResults(&s.report)
	return s
}
