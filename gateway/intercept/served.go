package intercept

import (
	"context"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/shards"
)

// StillValidEvery is how often streams and waiting calls check their credential again.
const StillValidEvery = time.Second

// WhileServed returns a context that ends, with the reason as its cause, when the caller's
// credential does or the node begins to stop. It takes no goroutine: there are many callers.
// whenStopping has a function called at that stop, unless it is taken back before. If it is nil, the call outlasts the stop.
func (a *Authenticator) WhileServed(ctx context.Context, whenStopping func(func()) (takeBack func() bool)) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := func() bool { return false }
	if whenStopping != nil {
		stop = whenStopping(func() { cancel(shards.ErrStopping) })
	}
	var mu sync.Mutex // guards look, which looks again by itself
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
