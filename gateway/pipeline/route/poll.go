package route

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
)

// poll repeats a write that found nothing each time it might succeed, until the caller's wait is over.
func (e *Executor) poll(ctx context.Context, a *admitted, response proto.Message) (_ proto.Message, err error) {
	await := a.op.Poll(a.request, response)
	if await == nil {
		return response, nil
	}
	waiter, _ := a.request.(interface{ GetWait() *durationpb.Duration })
	until := a.since.Add(waiter.GetWait().AsDuration())
	if deadline, ok := ctx.Deadline(); ok { // leave time for the last attempt
		if last := deadline.Add(-min(awaitSpare, time.Until(deadline)/2)); last.Before(until) {
			until = last
		}
	}
	for ; await != nil && time.Until(until) > 0; await = a.op.Poll(a.request, response) {
		req, _ := proto.Clone(a.request).(Request)
		if a.op.Parks() && e.router.cfg.Level() >= machine.LevelParking {
			response, err = e.park(ctx, req, a.since, until)
		} else {
			response, err = nil, e.awaitReady(ctx, await, until)
		}
		if err == nil && response == nil {
			_, response, err = e.doOnce(ctx, req, 0)
		}
		if err != nil {
			return nil, err
		}
	}
	return response, nil
}

func (e *Executor) awaitReady(ctx context.Context, await proto.Message, until time.Time) error {
	ctx, cancel := context.WithDeadline(ctx, until.Add(awaitSpare)) // await subtracts awaitSpare
	defer cancel()
	_, err := e.ask(ctx, await)
	return err
}

// park waits with a parked write. It returns no response if the caller must send the same request again, which it may have given
// a request ID.
func (e *Executor) park(ctx context.Context, req Request, since, until time.Time) (proto.Message, error) {
	if fields, id := req.ProtoReflect(), req.ProtoReflect().Descriptor().Fields().ByName("request_id"); !fields.Has(id) {
		fields.Set(id, protoreflect.ValueOfString(rand.Text())) // so that a repetition returns a withheld response
	}
	a, err := e.admit(ctx, machine.OpOf(req), req, meter.Request{})
	if err != nil {
		return nil, err
	}
	type result struct {
		response *internalv1.CallAnswer
		err      error
	}
	ended := make(chan result, 1)
	wait, err := e.beginParked(ctx, &a, since, e.router.spanOf(ctx), func(response *internalv1.CallAnswer, err error) { ended <- result{response, err} })
	if err != nil {
		return nil, err
	}
	waiting, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	defer context.AfterFunc(waiting, wait.interrupt)()

	got := <-ended
	switch {
	case got.response.GetOfParked():
		return e.handOver(ctx, &a, got.response, false)
	case ctx.Err() != nil && got.response.GetWithheld():
		return nil, errors.Join(shards.ErrOutcomeUnknown, context.Cause(ctx))
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	}
	return nil, got.err
}

// ask runs a follow-up request that an operation generated.
func (e *Executor) ask(ctx context.Context, made proto.Message) (proto.Message, error) {
	req, _ := made.(Request)
	return e.do(ctx, req)
}
