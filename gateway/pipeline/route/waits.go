package route

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/reports"
	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/gateway/pipeline/watching"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// openWaitsMax limits the pending waits per stream.
const openWaitsMax = 100_000

// waitBytes is the approximate memory use of a wait, without its request.
const waitBytes = 2 << 10

// Waits holds the pending waits of one stream. They have no timeout.
type Waits struct {
	exec   *Executor
	buffer *unread.Part
	emit   func(id uint64, answer *anypb.Any, err error)

	mu   sync.Mutex
	open map[uint64]openWait
}

// openWait is one pending wait.
type openWait struct {
	*awaiting               // nil while the wait is starting
	bytes     int           // reserved in the tenant's response buffer
	watcher   *reports.Wait // nil unless the wait is for configuration
}

// NewWaits returns a Waits that passes results to emit, where a nil response means that it was too large to
// deliver. emit runs on several goroutines, including shared ones, so it must not block. Pending waits count
// toward the tenant's response buffer.
func (e *Executor) NewWaits(buffer *unread.Part, emit func(id uint64, response *anypb.Any, err error)) *Waits {
	return &Waits{exec: e, buffer: buffer, emit: emit, open: make(map[uint64]openWait)}
}

// Begin starts a wait, whose result goes to emit with the ID. parent is the client's trace parent, or "".
func (w *Waits) Begin(ctx context.Context, id uint64, request proto.Message, parent string) {
	if err := w.take(id, waitBytes+proto.Size(request)); err != nil {
		if req, ok := request.(Request); ok && machine.OpOf(req) != nil {
			w.exec.trackUnexecuted(ctx, machine.OpOf(req), req, req.GetNamespace(), tally{requests: 1, operations: 1}, err)
		}
		w.emit(id, nil, err)
		return
	}
	_, span := w.exec.router.cfg.Tracing.Begin(ctx, parent, "wait")
	a, err := w.admit(ctx, request)
	if err != nil {
		traces.End(span, err)
		w.end(id)
		w.emit(id, nil, err)
		return
	}
	watcher := w.exec.beginWatcher(&a)
	place := watching.Place{Shard: a.route.Shard, Find: w.exec.finder(a.tenant, a.namespace, a.route.Namespace), Monitor: w.exec.router.monitor}
	begun := w.exec.router.begin(ctx, place, shards.Wait{Tenant: a.tenant, Namespace: a.route.Namespace, Call: a.call}, span,
		func(response *internalv1.CallAnswer, err error) {
			a.endSpan(span, response, err)
			a.rowsVisited = response.GetRowsVisited()
			if a.unaffordable(response, err) > 0 {
				response = &internalv1.CallAnswer{Withheld: true} // the client then fetches it with a call that can wait
			}
			cost := a.answered(response, err) // the wrapper has the size of its content
			w.exec.track(ctx, &a, response, cost, err, shards.Now())
			watcher.End(true, err)
			if !w.end(id) {
				return
			}
			if err != nil || response.GetWithheld() {
				w.emit(id, nil, err)
				return
			}
			w.emit(id, a.op.Packed(response), nil)
		})
	w.mu.Lock()
	defer w.mu.Unlock()
	if open, ok := w.open[id]; ok { // otherwise it has already completed
		w.open[id] = openWait{begun, open.bytes, watcher}
	}
}

// take reserves an ID and memory for a wait.
func (w *Waits) take(id uint64, bytes int) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, used := w.open[id]; used {
		return &mvcc.InvalidError{Field: "id", Message: "is already used by a pending wait"}
	}
	if len(w.open) >= openWaitsMax {
		return &tenancy.QuotaError{Limit: "waits of a stream", Value: openWaitsMax, RetryAfter: time.Second}
	}
	if !w.buffer.Take(bytes) {
		return w.buffer.Refused()
	}
	w.open[id] = openWait{bytes: bytes}
	return nil
}

func (w *Waits) admit(ctx context.Context, request proto.Message) (admitted, error) {
	req, ok := request.(Request)
	op := machine.OpOf(request)
	if !ok || op == nil || !op.Waits() {
		return admitted{}, &mvcc.InvalidError{Field: "request", Message: "must be a request that supports waiting, such as an AwaitLockRequest"}
	}
	return w.exec.admit(ctx, op, req, meter.Request{Count: 1, Separate: true})
}

// end removes a wait. It returns false if the wait was already removed.
func (w *Waits) end(id uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	wait, open := w.open[id]
	delete(w.open, id)
	w.buffer.GiveBack(wait.bytes)
	return open
}

// Cancel cancels a wait at the client's request.
func (w *Waits) Cancel(id uint64) {
	w.mu.Lock()
	wait := w.open[id]
	delete(w.open, id)
	w.buffer.GiveBack(wait.bytes)
	w.mu.Unlock()
	wait.watcher.Cancel()
	if wait.awaiting != nil {
		wait.leave()
	}
}

// Close cancels all waits. Begin must not be called afterward.
func (w *Waits) Close() {
	w.mu.Lock()
	open := w.open
	w.open = make(map[uint64]openWait)
	w.mu.Unlock()
	for _, wait := range open {
		w.buffer.GiveBack(wait.bytes)
		wait.watcher.Cancel()
		if wait.awaiting != nil {
			wait.leave()
		}
	}
}
