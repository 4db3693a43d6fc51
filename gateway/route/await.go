package route

import (
	"context"
	"errors"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/retry"
	"github.com/flotillakv/flotilla/gateway/traces"
	"github.com/flotillakv/flotilla/gateway/watching"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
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
func (e *Executor) await(ctx context.Context, a *admitted) (proto.Message, error) {
	until := a.since.Add(a.patience())
	if deadline, ok := ctx.Deadline(); ok && deadline.Add(-awaitSpare).Before(until) {
		until = deadline.Add(-awaitSpare)
	}
	waiting, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	answer, err := e.router.Await(waiting, a.route.Shard, a.tenant, a.route.Namespace, a.call)
	if err != nil && waiting.Err() != nil && ctx.Err() == nil || answer.GetWithheld() {
		return shards.Ask(ctx, e.router, a.route.Shard, a.tenant, a.consistency, a.query())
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
func (e *Executor) poll(ctx context.Context, a *admitted, answer proto.Message) (proto.Message, error) {
	await := a.op.Poll(a.request, answer)
	if await == nil {
		return answer, nil
	}
	patient, _ := a.request.(interface{ GetWait() *durationpb.Duration })
	until := a.since.Add(patient.GetWait().AsDuration())
	for await != nil && time.Until(until) > 0 {
		waiting, cancel := context.WithDeadline(ctx, until.Add(awaitSpare)) // until then, see await
		_, err := e.ask(waiting, await)
		cancel()
		if err != nil {
			return nil, err
		}
		req, _ := proto.Clone(a.request).(Request)
		if _, answer, err = e.doOnce(ctx, req, 0); err != nil {
			return nil, err
		}
		await = a.op.Poll(a.request, answer)
	}
	return answer, nil
}

// standInLine has the caller of a write wait, if its answer says that there is something to
// wait for and the caller would. One who waits no longer leaves the line; but one who was
// cut off and can come again, under a request id, keeps his place until his lease ends.
func (e *Executor) standInLine(ctx context.Context, a *admitted, answer proto.Message) (proto.Message, error) {
	wait, await, leave, late := a.op.Queue(a.request, answer)
	if await == nil || wait <= 0 {
		return answer, nil
	}
	next, err := e.ask(ctx, await)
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
	_, _ = e.ask(leaving, leave) // if that fails the end of the lease does it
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
func (e *Executor) ask(ctx context.Context, made proto.Message) (proto.Message, error) {
	req, _ := made.(Request)
	return e.do(ctx, req)
}
