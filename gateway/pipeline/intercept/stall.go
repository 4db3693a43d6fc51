package intercept

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/shards/watch"
)

// Stall closes a stream whose client stops reading, which would otherwise hold memory indefinitely. Only sends
// are timed, so a stream may be idle for hours. It has no effect without an HTTP response.
type Stall struct {
	limit time.Duration
	timer *time.Timer
	ended atomic.Bool
}

// NewStall limits the duration of each send. Call it after reading the request, and close the result.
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

// Send sends one message. After a timeout, the error wraps watch.ErrStalled and the stream is unusable.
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

// Close stops the timer.
func (s *Stall) Close() {
	if s.timer != nil {
		s.timer.Stop()
	}
}
