package route

import (
	"context"
	"errors"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/meter"
	"github.com/flotillakv/flotilla/gateway/retry"
	"github.com/flotillakv/flotilla/gateway/traces"
	"github.com/flotillakv/flotilla/gateway/unread"
	"github.com/flotillakv/flotilla/gateway/watching"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// awaitSpare is how long before a call's deadline it is answered, ready or not.
	awaitSpare = time.Second
	// leaveMax is how long leaving a line may take, after which the end of the lease does
	// it.
	leaveMax = 10 * time.Second
)

// patience is for how long the caller of a Wait waits for an answer that is ready.
func (a *admitted) patience() time.Duration {
	req, ok := a.request.(interface{ GetWait() *durationpb.Duration })
	if !ok || a.op == nil || !a.op.Waits() { // nil if it was refused
		return 0
	}
	return req.GetWait().AsDuration()
}

// await answers a Wait once its answer is ready, or with what there is when its caller
// would wait no longer.
func (kv *KV) await(ctx context.Context, a *admitted) (proto.Message, error) {
	until := a.since.Add(a.patience())
	if deadline, ok := ctx.Deadline(); ok && deadline.Add(-awaitSpare).Before(until) {
		until = deadline.Add(-awaitSpare)
	}
	waiting, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	answer, err := kv.router.Await(waiting, a.route.Shard, a.tenant, a.route.Namespace, a.call)
	if err != nil && waiting.Err() != nil && ctx.Err() == nil || answer.GetWithheld() {
		return shards.Ask(ctx, kv.router, a.route.Shard, a.tenant, a.consistency, a.query())
	}
	return as[proto.Message](answer, err)
}

// Await asks a wait of the shard's leader, whoever that is meanwhile, until it is answered
// or ctx ends.
func (r *Router) Await(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, ns tenancy.NamespaceID, call *internalv1.Call) (*internalv1.CallAnswer, error) {
	type result struct {
		answer *internalv1.CallAnswer
		err    error
	}
	answered := make(chan result, 1)
	a := r.begin(ctx, watching.Place{Shard: shard}, shards.Wait{Tenant: tenant, Namespace: ns, Call: call}, r.spanOf(ctx), func(answer *internalv1.CallAnswer, err error) {
		answered <- result{answer, err}
	})
	select {
	case got := <-answered:
		return got.answer, got.err
	case <-ctx.Done():
		if a.cancel() {
			return nil, context.Cause(ctx)
		}
		got := <-answered
		return got.answer, got.err
	}
}

// awaiting is a wait on its way, from one leader of its shard to the next. It has no
// goroutine.
type awaiting struct {
	router *Router
	ctx    context.Context //nolint:containedctx // the caller's, without its end: the caller cancels the wait
	wait   shards.Wait     // to be copied for each leader
	span   trace.Span      // the caller's, nil if it is not traced
	done   func(*internalv1.CallAnswer, error)

	mu      sync.Mutex
	place   watching.Place // without Find if the caller follows the namespace itself
	over    bool
	present *shards.Wait // at the leader that was asked last
	timer   *time.Timer  // until the next one is asked
	asked   time.Time
	pacer   retry.Pacer
}

// begin asks a wait, whose Done it sets. done is called once, unless cancel returned true. It
// must not block.
func (r *Router) begin(ctx context.Context, place watching.Place, wait shards.Wait, span trace.Span, done func(*internalv1.CallAnswer, error)) *awaiting {
	wait.Since = time.Now() // which keeps his place at the next leader
	a := &awaiting{router: r, ctx: context.WithoutCancel(ctx), place: place, wait: wait, span: span, done: done}
	a.ask()
	return a
}

// ask asks who leads now.
func (a *awaiting) ask() {
	a.mu.Lock()
	place := a.place
	a.mu.Unlock()
	if err := place.FindAgain(a.ctx); err != nil {
		a.answered("", nil, err)
		return
	}
	node := a.router.target(place.Shard)
	wait := a.wait
	wait.Done = func(answer *internalv1.CallAnswer, err error) { a.answered(node, answer, err) }
	a.mu.Lock()
	if a.over {
		a.mu.Unlock()
		return
	}
	a.asked, a.place = time.Now(), place
	err := a.router.askWait(node, place.Shard, &wait, a.span)
	if err == nil {
		a.present = &wait
	}
	a.mu.Unlock()
	if err != nil {
		a.answered(node, nil, err)
	}
}

func (a *awaiting) answered(node string, answer *internalv1.CallAnswer, err error) {
	a.mu.Lock()
	shard, left := a.place.Shard, a.place.Leaves(err)
	a.mu.Unlock()
	next := retry.Done
	switch {
	case left:
		next = retry.Later
	case err != nil && a.router.triesAgain(err):
		next = a.router.refused(shard, node, err)
	}
	a.mu.Lock()
	if a.over {
		a.mu.Unlock()
		return
	}
	if next != retry.Done {
		if time.Since(a.asked) > retry.PauseMax {
			a.pacer = retry.Pacer{} // it is another trouble than the last one
		}
		a.present, a.timer = nil, time.AfterFunc(a.pacer.Pause(next), a.ask)
		a.mu.Unlock()
		return
	}
	a.over = true
	a.mu.Unlock()
	a.done(answer, err)
}

// cancel ends the wait. It returns false if done was called, or will be.
func (a *awaiting) cancel() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.over {
		return false
	}
	a.over = true
	if a.timer != nil {
		a.timer.Stop()
	}
	if a.present != nil {
		a.present.Cancel() // if its answer is on its way, nobody takes it
	}
	return true
}

// askWait asks a node, once. An error says that it was refused.
func (r *Router) askWait(node string, shard shards.ShardID, wait *shards.Wait, span trace.Span) error {
	switch node {
	case r.cfg.NodeID:
		return r.cfg.Local.Await(shard, wait)
	case "":
		return &shards.NotLeaderError{Shard: shard}
	default:
		return r.cfg.Remote.Await(node, shard, wait, traces.ParentOf(span))
	}
}

// poll does a write again that has found nothing, whenever it may find something, for as long as its
// caller waits.
func (kv *KV) poll(ctx context.Context, a *admitted, answer proto.Message) (proto.Message, error) {
	await := a.op.Poll(a.request, answer)
	if await == nil {
		return answer, nil
	}
	patient, _ := a.request.(interface{ GetWait() *durationpb.Duration })
	until := a.since.Add(patient.GetWait().AsDuration())
	for await != nil && time.Until(until) > 0 {
		waiting, cancel := context.WithDeadline(ctx, until.Add(awaitSpare)) // until then, see await
		_, err := kv.ask(waiting, await)
		cancel()
		if err != nil {
			return nil, err
		}
		req, _ := proto.Clone(a.request).(Request)
		if _, answer, err = kv.doOnce(ctx, req, 0); err != nil {
			return nil, err
		}
		await = a.op.Poll(a.request, answer)
	}
	return answer, nil
}

// standInLine has the caller of a write wait, if its answer says that there is something to
// wait for and the caller would. One who waits no longer leaves the line; but one who was
// cut off and can come again, under a request id, keeps his place until his lease ends.
func (kv *KV) standInLine(ctx context.Context, a *admitted, answer proto.Message) (proto.Message, error) {
	wait, await, leave, late := a.op.Queue(a.request, answer)
	if await == nil || wait <= 0 {
		return answer, nil
	}
	next, err := kv.ask(ctx, await)
	if err == nil {
		if _, still, _, _ := a.op.Queue(a.request, next); still == nil {
			return next, nil
		}
		err = late
	}
	if named, ok := a.request.(interface{ GetRequestId() string }); ok && named.GetRequestId() != "" && ctx.Err() != nil && !a.lostAccess(ctx) {
		return nil, err
	}
	leaving, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveMax)
	defer cancel()
	_, _ = kv.ask(leaving, leave) // if that fails the end of the lease does it
	return nil, err
}

// lostAccess reports whether a wait ended because its key was revoked or its tenant suspended. It is false if the caller can
// retry with a fresh token.
func (a *admitted) lostAccess(ctx context.Context) bool {
	cause, p := context.Cause(ctx), a.principal
	renewable := p.Issuer != "" || !p.Expire.IsZero() && !time.Now().Before(p.Expire)
	return errors.Is(cause, tenancy.ErrTenantSuspended) || errors.Is(cause, tenancy.ErrUnauthenticated) && !renewable
}

// ask runs a request that an operation has made.
func (kv *KV) ask(ctx context.Context, made proto.Message) (proto.Message, error) {
	req, _ := made.(Request)
	return kv.do(ctx, req)
}

// openWaitsMax bounds what one caller waits for on one stream.
const openWaitsMax = 100_000

// waitBytes is about what a wait takes besides its request.
const waitBytes = 2 << 10

// Waits are what one caller waits for at the same time, each for as long as it takes.
type Waits struct {
	kv   *KV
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
func (kv *KV) NewWaits(room *unread.Part, emit func(id uint64, answer *anypb.Any, err error)) *Waits {
	return &Waits{kv: kv, room: room, emit: emit, open: make(map[uint64]openWait)}
}

// Begin begins to wait for the answer to a request, which emit gets with the id. The parent is
// the trace that its caller says, "" for none.
func (w *Waits) Begin(ctx context.Context, id uint64, request proto.Message, parent string) {
	if err := w.take(id, waitBytes+proto.Size(request)); err != nil {
		w.emit(id, nil, err)
		return
	}
	_, span := w.kv.router.cfg.Tracing.Begin(ctx, parent, "wait")
	a, err := w.admit(ctx, request)
	if err != nil {
		traces.End(span, err)
		w.end(id)
		w.emit(id, nil, err)
		return
	}
	place := watching.Place{Shard: a.route.Shard, Find: w.kv.finder(a.tenant, a.namespace, a.route.Namespace)}
	begun := w.kv.router.begin(ctx, place, shards.Wait{Tenant: a.tenant, Namespace: a.route.Namespace, Call: a.call}, span,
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
	return w.kv.admit(ctx, op, req, 1, (*meter.Meter).AdmitEach)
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
