package webhook

import (
	"context"
	"net"
	"sync"
	"time"
)

// dialGrace is how long a request that used another connection waits for its own dial. Without it, the connection pool
// could not grow while requests are faster than handshakes.
const dialGrace = time.Second

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

type dialsKey struct{}

// dials ties connection attempts to their request. net/http lets them outlive it, so a server that responds on one
// connection and stalls the others could otherwise hold a socket per finished request, outside all concurrency limits.
type dials struct {
	ctx    context.Context //nolint:containedctx // net/http passes only the request's values to a dial
	cancel context.CancelFunc

	mu             sync.Mutex
	started, ended bool
	running        sync.WaitGroup
}

// withinRequest makes dial end with the request that started it.
func withinRequest(dial dialFunc) dialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		d, ok := ctx.Value(dialsKey{}).(*dials)
		if !ok || !d.begin() {
			return nil, context.Canceled
		}
		defer d.running.Done()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(d.ctx, cancel)()
		return dial(ctx, network, address)
	}
}

func (d *dials) begin() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.ended {
		d.started = true
		d.running.Add(1)
	}
	return !d.ended
}

// end returns when no dial is running.
func (d *dials) end() {
	d.mu.Lock()
	d.ended = true
	started := d.started
	d.mu.Unlock()
	if started {
		defer time.AfterFunc(dialGrace, d.cancel).Stop()
		d.running.Wait()
	}
}
