package flotilla

import (
	"context"
	"errors"
	"runtime"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"
)

const (
	// batchItemsMax is the maximum number of messages or receipts per request.
	batchItemsMax = 1000
	// batchRequestsMax limits concurrent requests. Items accumulate only at this limit, so a single call is
	// never delayed.
	batchRequestsMax = 2
)

// A batcher combines concurrent calls into one request.
type batcher[T comparable] struct {
	client *Client
	// run sends a batch and must complete every item. Its context has the latest of the items' deadlines.
	run      func(context.Context, []T)
	bytesMax int

	mu      sync.Mutex
	waiting []batchItem[T]
	running int
	// sequential is true if the last request had one item, and no call has overlapped with it.
	sequential bool
}

type batchItem[T comparable] struct {
	one      T
	bytes    int
	deadline time.Time
}

// do queues an item and waits for done. If it gives up, the error reports whether the outcome is unknown.
func (g *batcher[T]) do(ctx context.Context, deadline time.Time, one T, bytes int, done <-chan struct{}) error {
	if ctx.Err() == nil && g.beginAlone() {
		defer g.endAlone(ctx)
		g.run(ctx, []T{one})
		return nil
	}
	g.add(ctx, batchItem[T]{one, bytes, deadline})
	var timedOut <-chan time.Time
	if own, ok := ctx.Deadline(); !ok || own.After(deadline) {
		timers := &g.client.pipelines[0].timers
		timer, _ := timers.Get().(*time.Timer)
		timer.Reset(time.Until(deadline))
		defer func() {
			timer.Stop()
			timers.Put(timer)
		}()
		timedOut = timer.C
	}
	select {
	case <-done:
		return nil
	case <-timedOut:
		return interrupted(context.DeadlineExceeded, context.DeadlineExceeded, !g.withdraw(one))
	case <-ctx.Done():
		return interrupted(context.Cause(ctx), ctx.Err(), !g.withdraw(one))
	case <-g.client.closed:
		return unreachable(ErrClosed, !g.withdraw(one))
	}
}

// beginAlone reports whether the caller should send its item itself, which saves a goroutine and two handovers.
func (g *batcher[T]) beginAlone() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.sequential = g.sequential && g.running == 0; g.sequential {
		g.running++
	}
	return g.sequential
}

// endAlone passes the caller's request slot to the items that have arrived meanwhile.
func (g *batcher[T]) endAlone(ctx context.Context) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if len(g.waiting) > 0 {
		go g.serve(context.WithoutCancel(ctx))
	} else {
		g.running--
	}
}

// withdraw removes a queued item. It returns false if the item may have been sent.
func (g *batcher[T]) withdraw(one T) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	index := slices.IndexFunc(g.waiting, func(waits batchItem[T]) bool { return waits.one == one })
	if index >= 0 {
		g.waiting = slices.Delete(g.waiting, index, index+1)
	}
	return index >= 0
}

// add queues an item. Canceling ctx does not cancel the batch.
func (g *batcher[T]) add(ctx context.Context, one batchItem[T]) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waiting = append(g.waiting, one)
	if g.running < batchRequestsMax {
		g.running++
		go g.serve(context.WithoutCancel(ctx))
	}
}

// serve sends batches until the queue is empty.
func (g *batcher[T]) serve(ctx context.Context) {
	runtime.Gosched() // lets the callers that are ready to run join the first batch
	for {
		next, deadline := g.next()
		if len(next) == 0 {
			return
		}
		limited, cancel := context.WithDeadline(ctx, deadline)
		g.run(limited, next)
		cancel()
	}
}

// next dequeues a batch and returns it with its latest deadline.
func (g *batcher[T]) next() (next []T, deadline time.Time) {
	g.mu.Lock()
	defer g.mu.Unlock()
	bytes := 0
	for _, waits := range g.waiting {
		if bytes += waits.bytes; len(next) == batchItemsMax || len(next) > 0 && bytes > g.bytesMax {
			break
		}
		next = append(next, waits.one)
		if waits.deadline.After(deadline) {
			deadline = waits.deadline
		}
	}
	kept := copy(g.waiting, g.waiting[len(next):])
	clear(g.waiting[kept:])
	if g.waiting = g.waiting[:kept]; len(next) == 0 {
		g.running--
	} else {
		g.sequential = len(next) == 1
	}
	return next, deadline
}

// inHalves splits and retries a batch that may contain an invalid item, so that the other items do not fail.
func inHalves[T any](all []T, err error, again func([]T)) bool {
	apiErr, ok := errors.AsType[*Error](err)
	if err == nil || len(all) < 2 || ok && apiErr.Code != connect.CodeInvalidArgument {
		return false
	}
	again(all[:len(all)/2])
	again(all[len(all)/2:])
	return true
}
