package retry

import (
	"context"
	"sync"
	"time"
)

// TimeoutDefault is how long a request without a deadline may take.
const TimeoutDefault = 10 * time.Second

// WithDeadline gives ctx a deadline if it has none.
func WithDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	return Within(ctx, TimeoutDefault)
}

// Within gives ctx a timeout, if it has no deadline.
func Within(ctx context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	c := &limited{parent: ctx, deadline: time.Now().Add(timeout)}
	return c, c.cancel
}

// limited is a context with a deadline that makes its timer only for those who wait for it: most reads
// are answered before anybody does, and a timer took a twentieth of their time.
type limited struct {
	parent   context.Context //nolint:containedctx // it is one itself
	deadline time.Time

	mu sync.Mutex
	// timed has the timer, once somebody has asked for Done.
	timed context.Context //nolint:containedctx // likewise
	end   context.CancelFunc
	// err is why it ended before that.
	err error
}

// Deadline implements context.Context.
func (l *limited) Deadline() (time.Time, bool) { return l.deadline, true }

// Done implements context.Context.
func (l *limited) Done() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.timed != nil:
	case l.ended() == context.Canceled: //nolint:errorlint // it is one of the two that ended returns
		l.timed, l.end = context.WithCancel(l.parent)
		l.end()
	default:
		l.timed, l.end = context.WithDeadline(l.parent, l.deadline)
	}
	return l.timed.Done()
}

// Err implements context.Context.
func (l *limited) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.timed != nil {
		return l.timed.Err()
	}
	return l.ended()
}

// ended returns why it ended; nil if it did not. It needs mu, and is for as long as there is no timer.
func (l *limited) ended() error {
	if l.err == nil {
		if l.err = l.parent.Err(); l.err == nil && !time.Now().Before(l.deadline) {
			l.err = context.DeadlineExceeded
		}
	}
	return l.err
}

// Value implements context.Context. Contexts that are made of this one find what ends them by it.
func (l *limited) Value(key any) any {
	l.mu.Lock()
	from := l.parent
	if l.timed != nil {
		from = l.timed
	}
	l.mu.Unlock()
	return from.Value(key)
}

func (l *limited) cancel() {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.timed != nil:
		l.end()
	case l.ended() == nil:
		l.err = context.Canceled
	}
}
