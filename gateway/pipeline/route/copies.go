package route

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/internal/reach"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/gateway/pipeline/shared"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// mayUseCopy reports whether this node's copy of a service or of documents could serve a request.
func (e *Executor) mayUseCopy(a *admitted) bool {
	return a.call != nil && shared.Serves(a.request) && e.router.cfg.Level() >= shared.Level
}

// joinCopy makes a request a watcher of its copy. It returns nil if the request must be sent to the shard.
func (e *Executor) joinCopy(a *admitted, waits bool, wake func(*shared.Watcher)) *shared.Watcher {
	if !e.mayUseCopy(a) {
		return nil
	}
	source := &copySource{e, admitted{tenant: a.tenant, namespace: a.namespace, limits: a.limits, route: a.route, counted: a.counted, pinned: true}}
	return e.copies.Join(shared.Caller{
		Tenant: a.tenant, Namespace: a.route.Namespace, Source: source, Request: a.request, Waits: waits, OverRate: a.counted.Provisional(), Wake: wake,
	})
}

// readCopy serves a one-time read from a copy. It returns nil if the read must be sent to the shard.
func (e *Executor) readCopy(ctx context.Context, a *admitted) *internalv1.CallAnswer {
	if !e.mayUseCopy(a) {
		return nil
	}
	// During an outage, the caller's own read must have time to fail with an error that names the cause.
	if deadline, ok := ctx.Deadline(); ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(deadline)/2)
		defer cancel()
	}
	response, _ := e.askCopy(ctx, a, false) // the shard reports any error
	return response
}

// askCopy returns a copy's response to a request, or shared.ErrBypass. If the caller waits, the response also waits for the
// tenant's byte rate like a watch event, so that a change that wakes thousands of callers does not throttle the tenant's reads.
func (e *Executor) askCopy(ctx context.Context, a *admitted, waits bool) (*internalv1.CallAnswer, error) {
	woken := make(chan struct{}, 1)
	watcher := e.joinCopy(a, waits, func(*shared.Watcher) {
		select {
		case woken <- struct{}{}:
		default:
		}
	})
	if watcher == nil {
		return nil, shared.ErrBypass
	}
	defer watcher.Close()
	for {
		select {
		case <-woken:
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
		var response *shared.Response
		var err error
		if waits {
			response, err = e.nextPaid(ctx, a, watcher, true)
		} else {
			response, err = watcher.Next(ctx)
		}
		if err != nil {
			return nil, err
		}
		if response != nil {
			return response.Answer, nil
		}
	}
}

// errThrottled means that a response must wait for the tenant's byte rate.
var errThrottled = errors.New("the tenant is over its byte rate")

// nextPaid is like watcher.Next, and charges the response to the byte rate. If it may not block, it can fail with errThrottled.
func (e *Executor) nextPaid(ctx context.Context, a *admitted, watcher *shared.Watcher, mayBlock bool) (*shared.Response, error) {
	response, err := watcher.Next(ctx)
	if response == nil {
		return nil, err
	}
	e.meter.Yield(a.principal, 1)
	throttle, bytes := e.eventThrottle(ctx), len(response.Answer.GetAnswer())
	if !throttle.Try(bytes) {
		if !mayBlock {
			return nil, errThrottled
		}
		// The response is not kept during the wait, because its memory would not be counted, and later changes can be merged into it.
		if err := throttle.Wait(ctx, bytes); err != nil {
			return nil, err
		}
		if response, err = watcher.Next(ctx); response == nil {
			return nil, err
		}
	}
	a.counted = a.counted.Paid(bytes)
	return response, nil
}

// eventThrottle returns the throttle for the principal of ctx, whose limits can change during a stream.
func (e *Executor) eventThrottle(ctx context.Context) *meter.EventThrottle {
	return e.meter.EventThrottle(func() *tenancy.Principal {
		principal, _ := tenancy.FromContext(ctx)
		return principal
	})
}

// A copySource implements shared.Source for the namespace that a request was routed to.
type copySource struct {
	exec  *Executor
	place admitted
}

// freeReadBytesMax is the size up to which a copy's read is not charged, so that the last watcher to join does not pay for all changes.
const freeReadBytesMax = 16 << 10

// Read implements shared.Source. A large read counts toward the byte rate, because a request with an empty response can cause it.
func (s *copySource) Read(ctx context.Context, request proto.Message) (response proto.Message, err error) {
	ctx, cancel := retry.Within(ctx, retry.TimeoutDefault)
	defer cancel()
	err = reach.UntilCutOff(ctx, s.exec.router.monitor, s.place.route.Shard, func(ctx context.Context) (err error) {
		response, err = s.exec.askFor(ctx, &s.place, request)
		return err
	})
	if bytes := proto.Size(response); bytes > freeReadBytesMax {
		s.place.counted.Copied(bytes)
	}
	return response, err
}

// Await implements shared.Source.
func (s *copySource) Await(ctx context.Context, request proto.Message, done func(error)) (cancel func()) {
	call, err := machine.InternalOp(request).Call(request)
	if err != nil {
		done(err)
		return func() {}
	}
	begun := s.exec.beginWait(ctx, &s.place, call, nil, func(_ *internalv1.CallAnswer, err error) { done(err) })
	return func() { begun.cancel() }
}
