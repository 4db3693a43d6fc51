package route

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/gateway/pipeline/shared"
	"github.com/flotillakv/flotilla/gateway/pipeline/top"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/turns"
	"github.com/flotillakv/flotilla/tenancy"
)

// Catalog finds namespaces.
type Catalog interface {
	Route(ctx context.Context, tenant tenancy.TenantID, name string) (namespaces.Route, error)
	// Forget invalidates a route that a shard rejected, so that Route looks it up again. It may block briefly.
	Forget(tenant tenancy.TenantID, name string, refused namespaces.Route)
	// Note writes an audit log entry.
	Note(ctx context.Context, tenant tenancy.TenantRef, subject, detail string) error
}

// Executor admits and runs the operations of all tenants, for the principal in each call's context. It takes
// ownership of requests, and clears their `namespace`.
type Executor struct {
	router   *Router
	catalog  Catalog
	meter    *meter.Meter
	top      *top.Tracker
	renewals renewals
	copies   *shared.Copies
	// preflightSlots runs slow checks, such as schema validation, one at a time and round-robin by tenant.
	preflightSlots *turns.Turns
}

// NewExecutor returns an Executor. If m is nil, operations are neither rate-limited nor metered.
func NewExecutor(router *Router, catalog Catalog, m *meter.Meter) *Executor {
	tracker := router.cfg.Top
	if tracker == nil {
		tracker = top.New(top.Config{})
	}
	copies := shared.New(cmp.Or(router.cfg.Unread, unread.New(unread.BytesMax)))
	return &Executor{router: router, catalog: catalog, meter: m, top: tracker, copies: copies, preflightSlots: turns.New(1)}
}

// Meter returns the meter, which may be nil.
func (e *Executor) Meter() *meter.Meter { return e.meter }

// CheckActions rejects permissions that older nodes do not know, because those nodes would reject the credential.
func (e *Executor) CheckActions(permissions tenancy.Permissions) error {
	if needs, level := machine.LevelOfActions(permissions), e.router.cfg.Level(); level < needs {
		return &shards.LevelError{Needs: needs, Has: level}
	}
	return nil
}

// Request is a request to one namespace.
type Request interface {
	proto.Message
	GetNamespace() string
}

// Do runs one request and returns its response, which has type A.
func Do[A proto.Message](ctx context.Context, e *Executor, req Request) (A, error) {
	response, err := e.do(ctx, req)
	return as[A](response, err)
}

// as asserts the type of a response.
func as[A proto.Message](response proto.Message, err error) (A, error) {
	result, ok := response.(A)
	if err == nil && !ok {
		err = fmt.Errorf("got a response of type %T, expected %T", response, result)
	}
	return result, err
}

func (e *Executor) do(ctx context.Context, req Request) (proto.Message, error) {
	return e.doCounted(ctx, req, 1)
}

// doCounted runs a request that counts as several toward the rate limit.
func (e *Executor) doCounted(ctx context.Context, req Request, requests int) (proto.Message, error) {
	a, response, err := e.doOnce(ctx, req, requests)
	if err != nil || !a.op.IsCall {
		return response, err
	}
	if response, err = e.poll(ctx, a, response); err != nil {
		return nil, err
	}
	return e.waitInQueue(ctx, a, response)
}

// doOnce runs a request without polling or waiting in a queue.
func (e *Executor) doOnce(ctx context.Context, req Request, requests int) (*admitted, proto.Message, error) {
	came := shards.Now()
	a, err := e.admit(ctx, machine.OpOf(req), req, meter.Request{Count: requests})
	a.timing.came = came
	return e.complete(ctx, req, &a, err)
}

// complete runs, bills and audits a request, unless its admission failed with err.
func (e *Executor) complete(ctx context.Context, req Request, a *admitted, err error) (*admitted, proto.Message, error) {
	defer a.endRewrite()
	if err == nil && a.op.Audit != nil {
		if err = e.meter.AdmitAdmin(a.principal); err != nil {
			e.trackUnexecuted(ctx, a.op, req, a.namespace, a.tally, err)
		}
	}
	if err != nil {
		e.logIfSlow(ctx, req, a, nil, err, shards.Now())
		return nil, nil, err
	}
	watcher := e.beginLongPoll(a)
	response, err := e.perform(ctx, a)
	if bytes := a.unaffordable(response, err); bytes > 0 {
		if err = a.awaitBytes(ctx, bytes); err == nil {
			response, err = e.perform(ctx, a)
		} else {
			response = nil
		}
	}
	response, err = e.finish(ctx, a, response, err, shards.Now())
	endLongPoll(ctx, watcher, response, err)
	if err = e.audit(ctx, a, response, err); err != nil {
		return nil, nil, err
	}
	return a, response, nil
}

// finish turns the result of the last attempt into the caller's, for single and pipelined operations alike. It decodes
// the response, logs a slow operation, bills it, and checks that the caller may see the response. It does not block.
func (e *Executor) finish(ctx context.Context, a *admitted, response proto.Message, err error, now shards.Moment) (proto.Message, error) {
	if a.timing.unknown != nil && retry.OldRoute(err) {
		err = a.timing.unknown // a shard rejects a stale route without looking up the request ID
	}
	response, err = a.opened(response, retry.Conclude(err, a.timing.unknown))
	e.logIfSlow(ctx, a.request, a, response, err, now)
	e.track(ctx, a, response, a.answered(response, err), err, now)
	if err == nil {
		a.recordWrite(ctx, response)
		err = a.allowResponse(response)
	}
	if err != nil {
		return nil, err
	}
	return response, nil
}

// perform runs an admitted request, and refreshes its route as needed.
func (e *Executor) perform(ctx context.Context, a *admitted) (proto.Message, error) {
	if a.since.IsZero() { // a long poll that is repeated keeps its deadline
		a.since = time.Now()
	}
	a.timing.begin(shards.Now())
	ctx, cancel := retry.Within(ctx, a.waitTime()+retry.TimeoutDefault)
	defer cancel()
	return e.follow(ctx, a, func(ctx context.Context) (proto.Message, error) { return e.run(ctx, a) })
}

// run runs an admitted request on its current route.
func (e *Executor) run(ctx context.Context, a *admitted) (proto.Message, error) {
	part, run := "read", e.query
	keepAlive, renews := a.request.(*flotillav1.KeepAliveRequest)
	switch {
	case renews:
		part, run = "renew", func(ctx context.Context, a *admitted) (proto.Message, error) { return e.keepAlive(ctx, a, keepAlive) }
	case a.command != nil:
		part, run = "propose", e.propose
	case a.waitTime() > 0:
		part, run = "wait", e.await
	}
	ctx, span := e.router.cfg.Tracing.Part(ctx, part)
	response, err := run(ctx, a)
	a.endSpan(span, response, err)
	return response, err
}

func (e *Executor) query(ctx context.Context, a *admitted) (proto.Message, error) {
	if response := e.readCopy(ctx, a); response != nil {
		return response, nil
	}
	var response proto.Message
	var refused error
	batch := &shards.QueryBatch{
		Tenant: a.tenant, Consistency: a.consistency, Queries: []shards.Query{a.query()}, TellsSlow: e.router.cfg.Slow != nil,
		Emit: func(_ int, r proto.Message, err error) { response, refused = r, err },
	}
	a.timing.read = &batch.Times
	// That pointer keeps the batch alive, and a read that waits for the byte rate must not hold its discarded response.
	defer func() { batch.Emit = nil }()
	if err := e.router.QueryBatch(ctx, a.route.Shard, batch); err != nil {
		return nil, err
	}
	if a.missesOwnWrite(ctx, response, refused) {
		a.consistency = shards.Linearizable
		return e.query(ctx, a)
	}
	a.readAfter(refused)
	return response, refused
}

func (e *Executor) propose(ctx context.Context, a *admitted) (proto.Message, error) {
	return e.router.propose(ctx, a.route.Shard, a.tenant, a.command, &a.timing)
}

// query converts an admitted read to a shard query.
func (a *admitted) query() shards.Query {
	q := shards.Query{
		Namespace: a.route.Namespace, Epoch: a.route.Epoch, Request: a.request, KeysMax: a.limits.RangeKeysMax, BytesMax: a.limits.RequestBytesMax,
	}
	if a.probesRange() {
		q.BytesMax = min(q.BytesMax, meter.SmallBytesMax)
	}
	if a.call != nil {
		q.Request = a.call
	}
	return q
}
