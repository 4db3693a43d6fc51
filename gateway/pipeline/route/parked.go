package route

import (
	"cmp"
	"context"
	"time"

	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/internal/reach"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
)

// beginParked starts the wait of a polling write, and parks the write with it (see shards.Wait.Parked). done is called exactly once.
// Unless its response is marked with OfParked or Withheld, the write was not applied.
func (e *Executor) beginParked(ctx context.Context, a *admitted, since time.Time, span trace.Span, done func(*internalv1.CallAnswer, error)) (*awaiting, error) {
	if e.router.isCutOff(a.route.Shard) {
		return nil, reach.ErrCutOff
	}
	await := a.op.Poll(a.request, nil)
	call, err := machine.OpOf(await).Call(await)
	if err != nil {
		return nil, err
	}
	command, err := shards.Encode(a.command)
	if err != nil {
		return nil, err
	}
	wait := &awaiting{
		router: e.router, ctx: context.WithoutCancel(ctx), place: e.placeOf(a), span: span, done: done,
		wait: shards.Wait{
			Tenant: a.tenant, Namespace: a.route.Namespace, Call: call, Since: since,
			Parked: &internalv1.PeerParked{Command: command, Weight: uint32(a.weight), Takes: uint32(a.op.Takes(a.request))},
		},
		foundNothing: func(encoded *internalv1.CallAnswer) bool {
			response, err := a.op.Answer(encoded)
			return err == nil && a.op.Poll(a.request, response) != nil
		},
		undo: func(encoded *internalv1.CallAnswer) { e.undo(ctx, a, encoded) },
	}
	wait.ask()
	return wait, nil
}

// handOver bills and returns the response of a parked write. That write was admitted long ago, so it is undone if its caller has
// left, lost its access or exceeded its limits since. separate is as in meter.Request.
func (e *Executor) handOver(ctx context.Context, a *admitted, encoded *internalv1.CallAnswer, separate bool) (proto.Message, error) {
	err := cmp.Or(context.Cause(ctx), intercept.StillValid(ctx))
	if err == nil {
		_, err = e.meter.AdmitRequest(ctx, a.principal, meter.Request{Class: meter.ClassOf(a.op, a.request), Separate: separate})
	}
	if err != nil {
		e.undo(ctx, a, encoded)
		return nil, err
	}
	now := shards.Now()
	a.timing.came = now // the time spent waiting does not count as latency
	return e.finish(ctx, a, encoded, nil, now)
}

// undo puts back what a parked write has consumed. If that fails, the items return after their timeout. It acts for the server, so
// the caller's limits do not apply.
func (e *Executor) undo(ctx context.Context, a *admitted, encoded *internalv1.CallAnswer) {
	response, err := a.op.Answer(encoded)
	if err != nil {
		return
	}
	req, ok := a.op.Undo(a.request, response).(Request)
	if !ok {
		return
	}
	undoing := admitted{principal: a.principal, tenant: a.tenant, namespace: a.namespace, limits: a.limits, route: a.route, pinned: true, op: machine.OpOf(req), request: req}
	if undoing.checkCall() != nil {
		return
	}
	undoing.address()
	undoing.attachLimits(e.router.cfg.Level())
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveMax)
	defer cancel()
	_, _ = e.perform(ctx, &undoing)
}
