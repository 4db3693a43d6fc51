package route

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/flotillakv/flotilla/gateway/meter"
	"github.com/flotillakv/flotilla/gateway/traces"
	"github.com/flotillakv/flotilla/gateway/unread"
	"github.com/flotillakv/flotilla/gateway/watching"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// openWaitsMax bounds what one caller waits for on one stream.
const openWaitsMax = 100_000

// waitBytes is about what a wait takes besides its request.
const waitBytes = 2 << 10

// Waits are what one caller waits for at the same time, each for as long as it takes.
type Waits struct {
	exec *Executor
	room *unread.Part
	emit func(id uint64, answer *anypb.Any, err error)

	mu   sync.Mutex
	open map[uint64]openWait
}

// openWait is one of them.
type openWait struct {
	*awaiting     // nil while it is being begun
	bytes     int // of the tenant's room
}

// NewWaits makes one whose answers go to emit; nil is one that is too large to be brought there. It is
// called from several goroutines, also such that others wait for: it must not block. What is waited for takes room from
// what the tenant's callers may leave unread.
func (e *Executor) NewWaits(room *unread.Part, emit func(id uint64, answer *anypb.Any, err error)) *Waits {
	return &Waits{exec: e, room: room, emit: emit, open: make(map[uint64]openWait)}
}

// Begin begins to wait for the answer to a request, which emit gets with the id. The parent is
// the trace that its caller says, "" for none.
func (w *Waits) Begin(ctx context.Context, id uint64, request proto.Message, parent string) {
	if err := w.take(id, waitBytes+proto.Size(request)); err != nil {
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
	place := watching.Place{Shard: a.route.Shard, Find: w.exec.finder(a.tenant, a.namespace, a.route.Namespace)}
	begun := w.exec.router.begin(ctx, place, shards.Wait{Tenant: a.tenant, Namespace: a.route.Namespace, Call: a.call}, span,
		func(answer *internalv1.CallAnswer, err error) {
			a.endSpan(span, answer, err)
			a.rowsVisited = answer.GetRowsVisited()
			a.answered(answer, err) // it is as large as what it has
			if !w.end(id) {
				return
			}
			if err != nil || answer.GetWithheld() {
				w.emit(id, nil, err)
				return
			}
			w.emit(id, a.op.Packed(answer), nil)
		})
	w.mu.Lock()
	defer w.mu.Unlock()
	if open, ok := w.open[id]; ok { // else it has its answer
		w.open[id] = openWait{begun, open.bytes}
	}
}

// take takes an id, and room for a wait.
func (w *Waits) take(id uint64, bytes int) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, used := w.open[id]; used {
		return &mvcc.InvalidError{Field: "id", Message: "must not be that of a wait without an answer"}
	}
	if len(w.open) >= openWaitsMax {
		return &tenancy.QuotaError{Limit: "waits of a stream", Value: openWaitsMax, RetryAfter: time.Second}
	}
	if !w.room.Take(bytes) {
		return w.room.Refused()
	}
	w.open[id] = openWait{bytes: bytes}
	return nil
}

func (w *Waits) admit(ctx context.Context, request proto.Message) (admitted, error) {
	req, ok := request.(Request)
	op := machine.OpOf(request)
	if !ok || op == nil || !op.Waits() {
		return admitted{}, &mvcc.InvalidError{Field: "request", Message: "must be one whose answer can be waited for, such as an AwaitLockRequest"}
	}
	return w.exec.admit(ctx, op, req, 1, (*meter.Meter).AdmitEach)
}

// end forgets a wait. It returns false if that was done before.
func (w *Waits) end(id uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	wait, open := w.open[id]
	delete(w.open, id)
	w.room.GiveBack(wait.bytes)
	return open
}

// Cancel ends a wait at its caller's wish.
func (w *Waits) Cancel(id uint64) {
	w.mu.Lock()
	wait := w.open[id]
	delete(w.open, id)
	w.room.GiveBack(wait.bytes)
	w.mu.Unlock()
	if wait.awaiting != nil {
		wait.leave()
	}
}

// Close ends all waits. None may be begun any more.
func (w *Waits) Close() {
	w.mu.Lock()
	open := w.open
	w.open = make(map[uint64]openWait)
	w.mu.Unlock()
	for _, wait := range open {
		w.room.GiveBack(wait.bytes)
		if wait.awaiting != nil {
			wait.leave()
		}
	}
}
