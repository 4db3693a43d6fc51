package intercept

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/shards/watch"
)

// A Stall guards the sending of a stream that may be silent for hours: it ends
// the stream when its caller takes nothing for too long, because what is being
// sent cannot be bounded otherwise. Of a stream without an HTTP response it
// guards nothing.
type Stall struct {
	limit time.Duration
	timer *time.Timer
	ended atomic.Bool
}

// NewStall makes the guard of a stream whose request was read, which must be closed. No
// send may take longer than limit.
func NewStall(ctx context.Context, limit time.Duration) *Stall {
	s := &Stall{limit: limit}
	w, ok := ctx.Value(responseKey{}).(*response)
	if !ok {
		return s
	}
	controller := http.NewResponseController(w.ResponseWriter)
	HaveRead(ctx)
	s.timer = time.AfterFunc(limit, func() {
		s.ended.Store(true)
		_ = controller.SetWriteDeadline(time.Now().Add(-time.Second)) // fails if the stream ended meanwhile
	})
	s.timer.Stop()
	return s
}

// Send sends one thing. If the caller did not take it in time, the error wraps
// watch.ErrStalled, and the stream is of no more use.
func (s *Stall) Send(send func() error) (err error) {
	defer Recovered(&err) // streams send from their own goroutines
	if s.timer != nil {
		s.timer.Reset(s.limit)
	}
	err = send()
	if s.timer != nil {
		s.timer.Stop()
	}
	if err != nil && s.ended.Load() {
		return fmt.Errorf("%w for %v: %w", watch.ErrStalled, s.limit, err)
	}
	return err
}

// Close ends the guard.
func (s *Stall) Close() {
	if s.timer != nil {
		s.timer.Stop()
	}
}
