package render

import "time"

// The pause before something that failed is tried again doubles from retryFirst to retryMax.
const (
	retryFirst = time.Second
	retryMax   = time.Minute
)

// A Timer says when to apply changes: once they have stopped for a while, and again after a failure.
type Timer struct {
	// C gets a value when it is time. Call Done after the attempt.
	C <-chan time.Time

	timer           *time.Timer
	quiet, delayMax time.Duration
	// first is the time of the oldest change that waits; zero if none does.
	first time.Time
	pause time.Duration
}

// NewTimer returns a timer that fires when there has been no change for quiet, or delayMax after the first change.
func NewTimer(quiet, delayMax time.Duration) *Timer {
	timer := time.NewTimer(time.Hour)
	timer.Stop()
	return &Timer{C: timer.C, timer: timer, quiet: quiet, delayMax: delayMax}
}

// Changed notes a change.
func (t *Timer) Changed() {
	if t.first.IsZero() {
		t.first = time.Now()
	}
	t.timer.Reset(min(t.quiet, t.delayMax-time.Since(t.first)))
}

// Done notes the end of an attempt. With retry the timer fires again, after a pause that grows with each failure in a row.
func (t *Timer) Done(retry bool) {
	t.first = time.Time{}
	if !retry {
		t.pause = 0
		t.timer.Stop()
		return
	}
	t.pause = min(max(2*t.pause, retryFirst), retryMax)
	t.timer.Reset(t.pause)
}
