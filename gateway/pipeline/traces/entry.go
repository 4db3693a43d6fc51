package traces

import (
	"time"

	"go.opentelemetry.io/otel/trace"

	"github.com/flotillakv/flotilla/shards"
)

// Logged says in a span when a command that was submitted to a shard of this node came to which step, as far as it
// did: many callers' are one log entry, so each waits for the others.
func Logged(span trace.Span, call *shards.Call, submitted shards.Moment) {
	if span == nil || call == nil {
		return
	}
	times, ok := call.Times()
	if !ok {
		return // another node has it, whose own span says so
	}
	at := time.Now().Add(-shards.Now().Since(submitted))
	for _, step := range []struct {
		took time.Duration // from the step before
		next time.Duration // to the one after it, or until now
		name string
	}{
		{times.Queued, times.Logged, "in a log entry"},
		{times.Logged, times.Applied, "committed"},
		{times.Applied, times.Applied, "applied"},
	} {
		if step.next == 0 {
			return
		}
		at = at.Add(step.took)
		span.AddEvent(step.name, trace.WithTimestamp(at))
	}
}
