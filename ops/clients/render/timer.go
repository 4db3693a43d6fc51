package render

import (
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
)

// The retry backoff starts at retryFirst and doubles up to retryMax.
const (
	retryFirst = time.Second
	retryMax   = time.Minute
)

// A Timer debounces changes. It fires once changes have stopped for a while, and fires again to retry after a failure.
type Timer struct {
	// C receives a value when the changes should be applied. Call Done after the attempt.
	C <-chan time.Time

	timer           *time.Timer
	quiet, delayMax time.Duration
	// first is the time of the oldest pending change, or zero if there is none.
	first time.Time
	pause time.Duration
}

// NewTimer returns a timer that fires once no change has occurred for the quiet period. If changes keep arriving, it fires at the
// latest delayMax after the first of them.
func NewTimer(quiet, delayMax time.Duration) *Timer {
	timer := time.NewTimer(time.Hour)
	timer.Stop()
	return &Timer{C: timer.C, timer: timer, quiet: quiet, delayMax: delayMax}
}

// Changed records a change, and restarts the quiet period.
func (t *Timer) Changed() {
	if t.first.IsZero() {
		t.first = time.Now()
	}
	t.timer.Reset(min(t.quiet, t.delayMax-time.Since(t.first)))
}

// Done records the end of an attempt. If retry is set, the timer fires again after a backoff that grows with
// each consecutive failure.
func (t *Timer) Done(retry bool) {
	t.first = time.Time{}
	if !retry {
		t.pause = 0
		t.timer.Stop()
		return
	}
	t.pause = pacing.Backoff{First: retryFirst, Max: retryMax}.Next(t.pause)
	t.timer.Reset(t.pause)
}
