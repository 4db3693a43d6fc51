package flotilla

import (
	"context"
	"maps"
	"sync"
	"time"
)

// pendingClaims tracks the calls that wait for a lock or a leadership. If Close left their claims in the wait queues, each would
// be granted and block its lock until its lease expires. The zero value is ready to use.
type pendingClaims struct {
	mu     sync.Mutex
	closed bool
	// calls is keyed by a channel that is closed when the call returns.
	calls map[chan struct{}]context.CancelCauseFunc
}

// enter tracks a call until leave is called. withdraw cancels the returned context with ErrClosed as the cause.
func (p *pendingClaims) enter(ctx context.Context) (_ context.Context, leave func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	done := make(chan struct{})
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		cancel(ErrClosed)
	}
	if p.calls == nil {
		p.calls = make(map[chan struct{}]context.CancelCauseFunc)
	}
	p.calls[done] = cancel
	return ctx, func() {
		cancel(nil)
		close(done)
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.calls, done)
	}
}

// withdraw cancels all calls, and waits up to leaveMax for them to leave their wait queues.
func (p *pendingClaims) withdraw() {
	p.mu.Lock()
	p.closed = true
	calls := maps.Clone(p.calls)
	p.mu.Unlock()
	for _, cancel := range calls {
		cancel(ErrClosed)
	}
	late := time.After(leaveMax)
	for done := range calls {
		select {
		case <-done:
		case <-late:
			return
		}
	}
}
