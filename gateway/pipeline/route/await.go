package route

import (
	"context"
	"errors"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/internal/reach"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/gateway/pipeline/shared"
	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	"github.com/flotillakv/flotilla/gateway/pipeline/watching"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// awaitSpare is how long before its deadline a wait returns, ready or not.
const awaitSpare = time.Second

// interruptMax is how long an interrupted wait waits for the outcome of its parked command.
const interruptMax = awaitSpare / 2

// waitTime returns how long a Wait operation may block.
func (a *admitted) waitTime() time.Duration {
	req, ok := a.request.(interface{ GetWait() *durationpb.Duration })
	if !ok || a.op == nil || !a.op.Waits() { // op is nil if admission failed
		return 0
	}
	return req.GetWait().AsDuration()
}

// await returns the response to a Wait once it is ready, or the current state when the wait times out.
func (e *Executor) await(ctx context.Context, a *admitted) (proto.Message, error) {
	until := a.since.Add(a.waitTime())
	if deadline, ok := ctx.Deadline(); ok && deadline.Add(-awaitSpare).Before(until) {
		until = deadline.Add(-awaitSpare)
	}
	waiting, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	response, err := e.askCopy(waiting, a, true)
	if errors.Is(err, shared.ErrBypass) {
		response, err = e.router.Await(waiting, a.route.Shard, a.tenant, a.route.Namespace, a.call)
	}
	if err != nil && waiting.Err() != nil && ctx.Err() == nil || response.GetWithheld() {
		return e.readAfterWait(ctx, a)
	}
	return as[proto.Message](response, err)
}

// readAfterWait reads the state at the end of a long poll. Like the wait, it fails once this node is found to be cut off.
func (e *Executor) readAfterWait(ctx context.Context, a *admitted) (response proto.Message, err error) {
	read := func(ctx context.Context) (err error) {
		if copied := e.readCopy(ctx, a); copied != nil {
			response = copied
			return nil
		}
		response, err = shards.Ask(ctx, e.router, a.route.Shard, a.tenant, a.consistency, a.query())
		return err
	}
	if isInQueue(ctx) {
		err = read(ctx)
	} else {
		err = reach.UntilCutOff(ctx, e.router.monitor, a.route.Shard, read)
	}
	return response, err
}

// Await waits at the shard's leader, across leader changes, until there is a response or ctx is done. It fails if this
// node cannot reach a leader for several seconds.
func (r *Router) Await(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, ns tenancy.NamespaceID, call *internalv1.Call) (*internalv1.CallAnswer, error) {
	type result struct {
		response *internalv1.CallAnswer
		err      error
	}
	answered := make(chan result, 1)
	place := watching.Place{Shard: shard}
	if !isInQueue(ctx) {
		place.Monitor = r.monitor
	}
	a := r.begin(ctx, place, shards.Wait{Tenant: tenant, Namespace: ns, Call: call}, r.spanOf(ctx), func(response *internalv1.CallAnswer, err error) {
		answered <- result{response, err}
	})
	select {
	case got := <-answered:
		return got.response, got.err
	case <-ctx.Done():
		if a.cancel() {
			return nil, context.Cause(ctx)
		}
		got := <-answered
		return got.response, got.err
	}
}

// awaiting is a pending wait that follows its shard's leader. It uses no goroutine.
type awaiting struct {
	router *Router
	ctx    context.Context //nolint:containedctx // only for values; the caller uses cancel
	wait   shards.Wait     // copied for each attempt
	span   trace.Span      // the caller's span, or nil if the call is not traced
	done   func(*internalv1.CallAnswer, error)

	mu      sync.Mutex
	place   watching.Place // its Find is nil if the caller handles namespace moves itself
	over    bool
	present *shards.Wait // the current attempt
	timer   *time.Timer  // starts the next attempt
	asked   time.Time
	pacer   retry.Pacer
	// interrupted is set if the current attempt is the last. See interrupt.
	interrupted bool
	// These are set if the wait has a parked command. foundNothing reports whether that command's response is empty, and undo
	// receives a response that arrives after the wait has ended.
	foundNothing func(*internalv1.CallAnswer) bool
	undo         func(*internalv1.CallAnswer)
	// unmonitor stops monitoring the shard of the last attempt. It may be nil.
	unmonitor func()
}

// beginWait starts a wait in a request's namespace. It follows the namespace if that moves, and fails if this node is cut off.
func (e *Executor) beginWait(ctx context.Context, a *admitted, call *internalv1.Call, span trace.Span, done func(*internalv1.CallAnswer, error)) *awaiting {
	return e.router.begin(ctx, e.placeOf(a), shards.Wait{Tenant: a.tenant, Namespace: a.route.Namespace, Call: call}, span, done)
}

func (e *Executor) placeOf(a *admitted) watching.Place {
	return watching.Place{Shard: a.route.Shard, Find: e.finder(a.tenant, a.namespace, a.route.Namespace), Monitor: e.router.monitor}
}

// begin starts a wait and sets its Done. done must not block. It is called once, unless cancel returns true.
func (r *Router) begin(ctx context.Context, place watching.Place, wait shards.Wait, span trace.Span, done func(*internalv1.CallAnswer, error)) *awaiting {
	wait.Since = time.Now() // preserves the position across leader changes
	a := &awaiting{router: r, ctx: context.WithoutCancel(ctx), place: place, wait: wait, span: span, done: done}
	a.ask()
	return a
}

// ask sends the wait to the current leader.
func (a *awaiting) ask() {
	a.mu.Lock()
	place, wait := a.place, a.wait
	a.mu.Unlock()
	if err := place.FindAgain(a.ctx); err != nil {
		a.answered("", nil, err)
		return
	}
	node := a.router.target(place.Shard)
	wait.Done = func(response *internalv1.CallAnswer, err error) {
		if wait.Parked != nil && errors.As(err, new(*shards.UnreachableError)) {
			response, err = &internalv1.CallAnswer{Withheld: true}, nil // the leader may have proposed the command
		}
		a.answered(node, response, err)
	}
	a.mu.Lock()
	if a.over {
		a.mu.Unlock()
		return
	}
	a.asked, a.place = time.Now(), place
	err := a.monitor()
	if err == nil {
		err = a.router.askWait(node, place.Shard, &wait, a.span)
	}
	if err == nil {
		a.present = &wait
	}
	a.mu.Unlock()
	if err != nil {
		a.answered(node, nil, err)
	}
}

// monitor makes the wait fail if this node is cut off from its current shard. The caller must hold mu.
func (a *awaiting) monitor() error {
	if a.place.Monitor == nil {
		return nil
	}
	stop, err := a.place.Monitor(a.place.Shard, func() {
		if a.cancel() {
			a.done(nil, reach.ErrCutOff)
		}
	})
	a.stopMonitoring()
	a.unmonitor = stop
	return err
}

func (a *awaiting) stopMonitoring() {
	if a.unmonitor != nil {
		a.unmonitor()
	}
}

func (a *awaiting) answered(node string, response *internalv1.CallAnswer, err error) {
	a.mu.Lock()
	shard, left := a.place.Shard, a.place.Leaves(err)
	a.mu.Unlock()
	next := retry.Done
	switch {
	case left:
		next = retry.Later
	case err != nil && a.router.triesAgain(err):
		next = a.router.refused(shard, node, err)
	case response.GetOfParked() && a.foundNothing(response):
		next = retry.AtOnce
	}
	a.mu.Lock()
	if a.over {
		a.mu.Unlock()
		if response.GetOfParked() {
			go a.undo(response)
		}
		return
	}
	if next != retry.Done && a.interrupted {
		next, response, err = retry.Done, &internalv1.CallAnswer{}, nil
	}
	if next != retry.Done {
		if response.GetOfParked() { // a queue at its limit, or with a delay, must not cost a command for each send
			a.wait.Parked = nil
		}
		if time.Since(a.asked) > retry.PauseMax {
			a.pacer = retry.Pacer{} // a new failure resets the backoff
		}
		a.present, a.timer = nil, time.AfterFunc(a.pacer.Pause(next), a.ask)
		a.mu.Unlock()
		return
	}
	a.end()
	a.mu.Unlock()
	a.done(response, err)
}

// cancel cancels the wait. It returns false if done was or will be called.
func (a *awaiting) cancel() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.over {
		return false
	}
	a.end()
	if a.present != nil {
		a.present.Cancel() // a response in flight is discarded
	}
	return true
}

// interrupt ends the wait as soon as possible. Unlike cancel, it still calls done, with the response of a parked
// command, an empty response if it was not applied, or a withheld response if the leader does not say in time.
func (a *awaiting) interrupt() {
	a.mu.Lock()
	a.interrupted = true
	ended := !a.over && (a.present == nil || a.present.Cancel())
	if ended {
		a.end()
	} else if !a.over {
		a.timer = time.AfterFunc(interruptMax, func() {
			if a.cancel() {
				a.done(&internalv1.CallAnswer{Withheld: true}, nil)
			}
		})
	}
	a.mu.Unlock()
	if ended {
		a.done(&internalv1.CallAnswer{}, nil)
	}
}

// end prevents further attempts. The caller must hold mu.
func (a *awaiting) end() {
	a.over = true
	a.stopMonitoring()
	if a.timer != nil {
		a.timer.Stop()
	}
}

// askWait sends a wait to a node once. An error means that it was rejected.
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
