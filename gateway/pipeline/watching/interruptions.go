package watching

import (
	"context"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// interruptionsMax is how often in a row a watch resumes without progress. With the pauses, that takes about four seconds.
const interruptionsMax = 100

// interruptions tracks the consecutive failures of a watch at one revision. A node can accept a watch and then fail to serve it, for
// example if its history is damaged. Without this state, the watch would return to that node in a busy loop.
type interruptions struct {
	revision mvcc.Revision
	count    int
	cause    error
	// attempts selects the next node to try.
	attempts int
	pacer    retry.Pacer
	resumeAt time.Time
}

// record counts a failure. The count starts again if the watch has advanced, or has run for a while.
func (i *interruptions) record(revision mvcc.Revision, cause error) {
	if revision != i.revision || time.Since(i.resumeAt) > resumeMax {
		*i = interruptions{revision: revision}
	}
	i.count++
	i.cause, i.resumeAt = cause, time.Now().Add(i.pacer.Pause(retry.AtOnce))
}

// wait returns nil when the watch may resume, or the last failure if it must end.
func (i *interruptions) wait(ctx context.Context) error {
	if i.count > interruptionsMax {
		return i.cause
	}
	if pause := time.Until(i.resumeAt); pause > 0 && !pacing.Sleep(ctx, pause) {
		return i.cause
	}
	return nil
}
