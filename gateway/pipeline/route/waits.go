package route

import (
	"container/list"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/reports"
	"github.com/flotillakv/flotilla/gateway/pipeline/shared"
	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// openWaitsMax limits the pending waits per stream.
const openWaitsMax = 100_000

// waitBytes is the approximate memory use of a wait, without its request.
const waitBytes = 2 << 10

// Waits holds the pending waits of one stream. They have no timeout. Begin, Cancel and Close must not be called concurrently.
type Waits struct {
	exec    *Executor
	ctx     context.Context //nolint:containedctx // that of the stream
	buffer  *unread.Part
	results *unread.Queue[*flotillav1.WaitResult]

	mu   sync.Mutex
	open map[uint64]*openWait
	// delayed lists the waits that could not get a result from their copy at once. See waits_shared.go.
	delayed        list.List
	servingDelayed bool
}

// openWait is one pending wait. It waits either for this node's copy of a service or of documents, or at the shard.
type openWait struct {
	admitted
	id     uint64
	bytes  int  // reserved in the tenant's response buffer
	follow bool // a result from the copy does not end the wait
	report *reports.Wait
	// span is nil unless the wait is traced.
	span      trace.Span
	spanEnded sync.Once

	// Waits.mu guards the remaining fields.
	// parked is set instead of atShard for a polling write. See waits_parked.go.
	atShard, parked *awaiting
	watcher         *shared.Watcher
	// serving is set while a result is being delivered or is delayed, and wokenAgain if the copy has changed since that began.
	serving, wokenAgain bool
	delayed             *list.Element
}

// NewWaits returns the waits of the stream with the given context. Pending waits count toward the tenant's response buffer.
func (e *Executor) NewWaits(ctx context.Context, buffer *unread.Part, results *unread.Queue[*flotillav1.WaitResult]) *Waits {
	return &Waits{exec: e, ctx: ctx, buffer: buffer, results: results, open: make(map[uint64]*openWait)}
}

// Begin starts a wait.
func (w *Waits) Begin(asked *flotillav1.Wait) {
	request, err := asked.GetRequest().UnmarshalNew()
	if err != nil {
		w.emit(asked.GetId(), nil, false, &mvcc.InvalidError{Field: "request", Message: "is malformed, or is not supported by this server version"})
		return
	}
	wait := &openWait{id: asked.GetId(), bytes: waitBytes + proto.Size(request), follow: asked.GetFollow() && shared.CanFollow(request)}
	if err := w.add(wait); err != nil {
		if req, ok := request.(Request); ok && machine.OpOf(req) != nil {
			w.exec.trackUnexecuted(w.ctx, machine.OpOf(req), req, req.GetNamespace(), tally{requests: 1, operations: 1}, err)
		}
		w.emit(wait.id, nil, false, err)
		return
	}
	_, wait.span = w.exec.router.cfg.Tracing.Begin(w.ctx, asked.GetTraceParent(), "wait")
	if wait.admitted, err = w.admit(request); err != nil {
		traces.End(wait.span, err)
		w.end(wait)
		w.emit(wait.id, nil, false, err)
		return
	}
	if wait.op.Parks() {
		w.beginParked(wait)
		return
	}
	wait.report = w.exec.beginWatcher(&wait.admitted)
	watcher := w.exec.joinCopy(&wait.admitted, true, func(watcher *shared.Watcher) { w.woken(wait, watcher) })
	if watcher == nil {
		w.beginAtShard(wait)
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	wait.watcher = watcher // if the wait has ended already, woken has set it
}

// add reserves an ID and memory for a wait.
func (w *Waits) add(wait *openWait) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.open[wait.id] != nil {
		return &mvcc.InvalidError{Field: "id", Message: "is already used by a pending wait"}
	}
	if len(w.open) >= openWaitsMax {
		return &tenancy.QuotaError{Limit: "waits of a stream", Value: openWaitsMax, RetryAfter: time.Second}
	}
	if !w.buffer.Take(wait.bytes) {
		return w.buffer.Refused()
	}
	w.open[wait.id] = wait
	return nil
}

func (w *Waits) admit(request proto.Message) (admitted, error) {
	req, ok := request.(Request)
	op := machine.OpOf(request)
	if ok && op != nil && op.Parks() {
		return w.admitParked(op, req)
	}
	if !ok || op == nil || !op.Waits() {
		return admitted{}, &mvcc.InvalidError{Field: "request", Message: "must be a request that supports waiting, such as an AwaitLockRequest"}
	}
	return w.exec.admit(w.ctx, op, req, meter.Request{Count: 1, Separate: true})
}

// beginAtShard sends a wait to the leader of its shard.
func (w *Waits) beginAtShard(wait *openWait) {
	begun := w.exec.beginWait(w.ctx, &wait.admitted, wait.call, wait.span, func(response *internalv1.CallAnswer, err error) {
		w.finish(wait, response, err)
	})
	w.mu.Lock()
	wait.atShard = begun
	ended := w.open[wait.id] != wait
	w.mu.Unlock()
	if ended {
		begun.cancel()
	}
}

// finish ends a wait with its last result.
func (w *Waits) finish(wait *openWait, response *internalv1.CallAnswer, err error) {
	if wait.unaffordable(response, err) > 0 {
		response = &internalv1.CallAnswer{Withheld: true, RowsVisited: response.GetRowsVisited()} // the client then fetches it with a call that can wait
	}
	w.account(wait, response, err)
	wait.report.End(true, err)
	switch {
	case !w.end(wait):
	case err != nil || response.GetWithheld():
		w.emit(wait.id, nil, false, err)
	default:
		packed, err := wait.presented(response)
		w.emit(wait.id, packed, false, err)
	}
}

// presented packs a result for the caller. It decodes the result only if the procedure redacts its responses.
func (o *openWait) presented(encoded *internalv1.CallAnswer) (*anypb.Any, error) {
	if o.op.Present == nil {
		return o.op.Packed(encoded), nil
	}
	response, err := o.op.Answer(encoded)
	if err != nil {
		return nil, err
	}
	o.op.Present(response, o.allowed, o.namespace)
	return anypb.New(response)
}

// account traces, bills and tracks a result.
func (w *Waits) account(wait *openWait, response *internalv1.CallAnswer, err error) {
	wait.finishSpan(response, err)
	wait.rowsVisited = response.GetRowsVisited()
	cost := wait.answered(response, err) // the wrapper has the size of its content
	w.exec.track(w.ctx, &wait.admitted, response, cost, err, shards.Now())
}

// finishSpan ends the wait's span at its first result, or when it is canceled.
func (o *openWait) finishSpan(response proto.Message, err error) {
	o.spanEnded.Do(func() { o.endSpan(o.span, response, err) })
}

// emit queues a result. Without a response or an error, or if the response does not fit into the response buffer, the result says
// that the client must fetch it, and emit returns false.
func (w *Waits) emit(id uint64, response *anypb.Any, more bool, err error) bool {
	if err != nil {
		return w.results.Offer(&flotillav1.WaitResult{Id: id, Result: &flotillav1.WaitResult_Error{Error: intercept.OperationError(w.ctx, err)}}, 0)
	}
	if response != nil && w.results.Offer(&flotillav1.WaitResult{Id: id, More: more, Result: &flotillav1.WaitResult_Answer{Answer: response}}, len(response.GetValue())) {
		return true
	}
	w.results.Offer(&flotillav1.WaitResult{Id: id, Result: &flotillav1.WaitResult_Large{Large: true}}, 0)
	return false
}

// end removes a wait, and stops it at its copy or shard. It returns false if the wait was already removed.
func (w *Waits) end(wait *openWait) bool {
	w.mu.Lock()
	if w.open[wait.id] != wait {
		w.mu.Unlock()
		return false
	}
	delete(w.open, wait.id)
	w.endDelay(wait)
	w.buffer.GiveBack(wait.bytes)
	watcher, atShard := wait.watcher, wait.atShard
	w.mu.Unlock()
	if watcher != nil {
		watcher.Close()
	}
	if atShard != nil {
		atShard.cancel()
	}
	return true
}

// Cancel cancels a wait at the client's request.
func (w *Waits) Cancel(id uint64) {
	w.mu.Lock()
	wait := w.open[id]
	var parked *awaiting
	if wait != nil {
		parked = wait.parked
	}
	w.mu.Unlock()
	if parked != nil {
		parked.interrupt()
	} else if wait != nil && w.end(wait) {
		wait.report.Cancel()
		wait.finishSpan(nil, context.Canceled)
	}
}

// Close cancels all waits. Begin must not be called afterward.
func (w *Waits) Close() {
	w.mu.Lock()
	open := slices.Collect(maps.Values(w.open))
	w.mu.Unlock()
	for _, wait := range open {
		w.Cancel(wait.id)
		w.end(wait) // a parked write may still be waiting for its outcome
	}
}
