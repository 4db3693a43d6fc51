package intercept

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/shards"
)

// StillValidEvery is how often streams and waiting calls check their credential again.
const StillValidEvery = time.Second

// Block runs wait, which blocks until something happens, such as a lock becoming free. It is Interruptible, and
// counts the waiting call's memory toward the tenant's response buffer.
func Block(ctx context.Context, requestBytes int, wait func(context.Context) error) error {
	if err := InFlight(ctx).Last(); err != nil {
		return err
	}
	if err := HoldOf(ctx).Resize(CallBytes + requestBytes); err != nil {
		return err
	}
	return Interruptible(ctx, wait)
}

// Interruptible runs work, and cancels it when the caller's credential is no longer valid or the node stops.
// The error then matches that cause. ctx must belong to a tenant's call.
func Interruptible(ctx context.Context, work func(context.Context) error) error {
	m := callFrom(ctx).middleware
	served, cancel := m.Authenticator.WhileServed(ctx, func(f func()) func() bool { return context.AfterFunc(m.running, f) })
	defer cancel()
	err := work(served)
	cause := context.Cause(served)
	switch {
	case err == nil || cause == nil || ctx.Err() != nil || errors.Is(err, cause):
		return err
	case errors.Is(err, shards.ErrOutcomeUnknown): // the cause alone would claim that nothing was applied
		return fmt.Errorf("%w: %w", err, cause)
	default:
		return cause
	}
}

// StillValid is Authenticator.StillValid for the call of ctx. It returns nil for the server's own operations, which have no call.
func StillValid(ctx context.Context) error {
	c := callFrom(ctx)
	if c == nil {
		return nil
	}
	return c.middleware.Authenticator.StillValid(ctx)
}

// WhileServed returns a context that is canceled, with a cause, when the credential becomes invalid or the node
// starts to stop. It uses no goroutine, because many calls may wait. whenStopping registers a shutdown callback,
// like context.AfterFunc. If it is nil, a shutdown does not cancel the context.
func (a *Authenticator) WhileServed(ctx context.Context, whenStopping func(func()) (takeBack func() bool)) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := func() bool { return false }
	if whenStopping != nil {
		stop = whenStopping(func() { cancel(shards.ErrStopping) })
	}
	var mu sync.Mutex // protects the timer, which resets itself
	var look *time.Timer
	mu.Lock()
	defer mu.Unlock()
	look = time.AfterFunc(StillValidEvery, func() {
		if err := a.StillValid(ctx); err != nil {
			cancel(err)
			return
		}
		mu.Lock()
		defer mu.Unlock()
		if ctx.Err() == nil {
			look.Reset(StillValidEvery)
		}
	})
	return ctx, func() {
		stop()
		mu.Lock()
		defer mu.Unlock()
		cancel(nil)
		look.Stop()
	}
}
