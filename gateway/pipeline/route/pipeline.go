package route

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/flotillakv/flotilla/gateway/pipeline/access"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/internal/gather"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	"github.com/flotillakv/flotilla/internal/scheduling/cork"
	"github.com/flotillakv/flotilla/internal/scheduling/waitlock"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/wire"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// Pipeline runs the operations of one stream or batch concurrently. The only ordering guarantee is that
// single-key operations on the same key run in order. Each operation gets exactly one response.
type Pipeline struct {
	exec          *Executor
	timeout       time.Duration
	emit          func(*flotillav1.Operation, proto.Message, error)
	awaitCapacity func(context.Context) error
	// elsewhere is the callback that Elsewhere registers.
	elsewhere func(namespace, node string)
	traceEach bool
	// corkResponses is set by CorkResponses.
	corkResponses func(*cork.Cork)
	// reading is a semaphore for running read groups.
	reading chan struct{}

	gathered *gather.Gatherer[readGroup, *operation]

	mu    sync.Mutex // guards the fields below
	order *order
	led   leaderHints

	// rerouting is held during a route refresh, so that operations share one lookup.
	rerouting waitlock.Mutex
	running   sync.WaitGroup
}

// NewPipeline returns a pipeline that passes each response or error to emit. emit runs on several goroutines,
// including shared ones, so it must not block. Operations that exceed the timeout fail.
//
// A small request can have a large response, so awaitCapacity is called before each read. It must block until
// another response fits, or return an error. Up to readsMax further responses may be in flight.
func (e *Executor) NewPipeline(
	timeout time.Duration, emit func(*flotillav1.Operation, proto.Message, error), awaitCapacity func(context.Context) error,
) *Pipeline {
	return &Pipeline{
		exec: e, timeout: timeout, emit: emit, awaitCapacity: awaitCapacity, order: newOrder(),
		reading:  make(chan struct{}, readsMax),
		gathered: gather.New[readGroup, *operation](gatheredReadersMax, gatheredMax).WithOverlap(e.router.readOverlap),
	}
}

// Elsewhere registers a callback for namespaces that another node leads. It runs at most once per second for each
// node and namespace, and must not block. Call Elsewhere before Start.
func (p *Pipeline) Elsewhere(notify func(namespace, node string)) { p.elsewhere = notify }

// CorkResponses registers a callback that runs before emit if more responses may follow at once. Call it before Start.
func (p *Pipeline) CorkResponses(hold func(*cork.Cork)) { p.corkResponses = hold }

const (
	// readsMax limits a pipeline's concurrent read groups.
	readsMax = 8
	// gatheredReadersMax limits the concurrent groups of single-key reads per shard. Further reads are batched
	// meanwhile. A group shares one Raft round trip, one iterator and one pass over the key space. A slow network
	// raises the limit (see Router.readOverlap).
	gatheredReadersMax = 2
	// gatheredMax is the maximum number of reads in a group.
	gatheredMax = 2048
	// startSlice is the number of operations that Start admits before it lets other requests run. They take about a millisecond.
	startSlice = 256
)

// operation is one pending operation.
type operation struct {
	admitted
	source   *flotillav1.Operation
	orderKey orderKey // its key is empty if the operation has no single key
	deadline time.Time

	pacer   retry.Pacer
	refusal error // the error of the last attempt

	span trace.Span // nil unless sampled

	// The following fields are for writes. node is the target, and encoded is the command.
	node    string
	encoded []byte
	next    retry.Next // the retry decision after the last attempt

	// order maintains these: the operation's sequence number, and whether it was rejected before.
	place uint64
	again bool
}

func (op *operation) isWrite() bool { return op.command != nil }

// Start starts operations without waiting for their results. It must not be called after Wait.
func (p *Pipeline) Start(ctx context.Context, sources []*flotillav1.Operation) {
	call, _ := intercept.TopCall(ctx)
	call.First() // each operation counts as a request, but the batch does not
	ready := make([]*operation, 0, len(sources))
	now := shards.Now()
	for i, source := range sources {
		if i%startSlice == startSlice-1 {
			p.run(ctx, ready)
			ready = ready[len(ready):]
			runtime.Gosched()
		}
		op := &operation{source: source}
		err := op.open()
		if err == nil && needsPreflight(op.op, op.request) { // must not delay other operations
			p.running.Go(func() {
				if p.startOne(ctx, op, now, nil) {
					p.run(ctx, []*operation{op})
				}
			})
			continue
		}
		if p.startOne(ctx, op, now, err) {
			ready = append(ready, op)
		}
	}
	p.run(ctx, ready)
}

// startOne reports whether an operation can run now. Otherwise it was rejected, or waits for others on its key.
func (p *Pipeline) startOne(ctx context.Context, op *operation, came shards.Moment, err error) bool {
	span := p.trace(ctx, op.source)
	if err == nil {
		err = p.admit(ctx, op)
	}
	if err != nil {
		traces.End(span, err)
		p.count(ctx, op, shards.Now().Since(came), err)
		p.emit(op.source, nil, err)
		return false
	}
	op.timing.came, op.span = came, span
	p.running.Add(1) // released by finish
	if op.isWrite() {
		op.node = p.exec.router.target(op.route.Shard)
	}
	return p.begin(op)
}

// Wait returns when every started operation has its response.
func (p *Pipeline) Wait() { p.running.Wait() }

// begin reports whether the operation can run now, or must wait for others on its key.
func (p *Pipeline) begin(op *operation) bool {
	if op.orderKey.key == "" {
		return true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.order.begin(op)
}

func (p *Pipeline) admit(ctx context.Context, op *operation) (err error) {
	defer intercept.Recovered(&err) // this may not be the call's goroutine
	a, err := p.exec.admit(ctx, op.op, op.request, meter.Request{Count: 1, Separate: true})
	if err != nil {
		return err
	}
	op.admitted = a
	op.orderKey = orderKey{op.namespace, string(op.op.Key(op.request))}
	return nil
}

// Reads reports whether an operation changes nothing.
func Reads(source *flotillav1.Operation) bool {
	op := operation{source: source}
	return op.open() == nil && machine.ReadOnly(op.op, op.request)
}

// open extracts the request and finds its row in the operation table.
func (op *operation) open() error {
	var request proto.Message
	switch o := op.source.GetOperation().(type) {
	case nil:
		return &mvcc.InvalidError{Field: "operation", Message: "one of get, range, put, delete, txn and call must be set"}
	case *flotillav1.Operation_Get: // avoids reflection for the most frequent types
		request = o.Get
	case *flotillav1.Operation_Put:
		request = o.Put
	case *flotillav1.Operation_Call:
		return op.openCall(o.Call)
	default:
		request = mvcc.Chosen(op.source)
	}
	op.request, _ = request.(Request)
	op.op = machine.OpOf(request)
	return nil
}

// openCall is like open, for a request that is wrapped in an Any.
func (op *operation) openCall(call *anypb.Any) error {
	message, err := wire.Unpack(call)
	if err != nil {
		return &mvcc.InvalidError{Field: "call", Message: "is malformed, or is not supported by this server version"}
	}
	request, ok := message.(Request)
	called := machine.OpOf(message)
	if !ok || called == nil || !called.IsCall || called.Audit != nil {
		return &mvcc.InvalidError{Field: "call", Message: "cannot be part of a batch or pipeline: send it as a separate request"}
	}
	op.request, op.op = request, called
	if intercept.WaitOf(message) != 0 {
		return &mvcc.InvalidError{Field: "wait", Message: "is not allowed in a batch or pipeline: join the wait queue, then wait with WaitService"}
	}
	return nil
}

// run dispatches operations. Writes go to their shard's queue, and single-key reads are batched by shard. Each
// range gets its own goroutine, so that it delays nothing else.
func (p *Pipeline) run(ctx context.Context, ops []*operation) {
	now, deadline := shards.Now(), time.Now().Add(p.timeout)
	for _, op := range ops {
		op.deadline = deadline
		op.timing.begin(now)
	}
	p.attempt(ctx, ops)
}

// attempt is like run, for operations whose deadline is already set.
func (p *Pipeline) attempt(ctx context.Context, ops []*operation) {
	var reads map[readGroup][]*operation
	together := cork.For(len(ops))
	defer together.Release()
	for _, op := range ops {
		group := readGroup{shard: op.route.Shard, consistency: op.consistency}
		switch {
		case op.isWrite():
			p.submit(ctx, op, together)
		case p.exec.mayUseCopy(&op.admitted):
			go p.readCopy(ctx, group, op)
		case op.orderKey.key == "":
			go p.read(ctx, group, []*operation{op})
		default:
			if reads == nil {
				reads = make(map[readGroup][]*operation)
			}
			reads[group] = append(reads[group], op)
		}
	}
	for group, members := range reads {
		p.gathered.Add(group, func(ops []*operation) { p.read(ctx, group, ops) }, members...)
	}
}

func (p *Pipeline) submit(ctx context.Context, op *operation, together *cork.Cork) {
	if op.encoded == nil {
		var err error
		if op.encoded, err = shards.Encode(op.command); err != nil {
			p.finish(ctx, op, nil, err)
			return
		}
	}
	call := &shards.Call{
		Tenant: op.tenant, Weight: op.weight, Command: op.encoded, Deadline: op.deadline, FreesSpace: shards.FreesSpace(op.command),
		SubmitCork: together,
	}
	call.Done = func(r machine.Result) {
		if call.DoneCork != nil && p.corkResponses != nil {
			p.corkResponses(call.DoneCork)
		}
		p.answered(ctx, op, r)
	}
	if err := p.exec.router.attempt(op.node, op.route.Shard, call, &op.timing, op.span); err != nil {
		p.answered(ctx, op, machine.Result{Err: err})
	}
}

// answered handles the result of an attempt. A retry waits for the running operations on the same key.
func (p *Pipeline) answered(ctx context.Context, op *operation, r machine.Result) {
	op.refusal, op.next = r.Err, p.exec.router.afterAttempt(op.route.Shard, op.command, &op.timing, r.Err)
	if op.next == retry.Done && !retry.OldRoute(r.Err) {
		p.finish(ctx, op, r.Response, r.Err)
		return
	}
	if op.orderKey.key == "" {
		p.again(ctx, []*operation{op})
		return
	}
	p.mu.Lock()
	next := p.order.refuse(op)
	p.mu.Unlock()
	p.release(ctx, next)
}

// again retries one operation, or several on the same key in order. It backs off unless there is a new target.
func (p *Pipeline) again(ctx context.Context, ops []*operation) {
	first := ops[0]
	if !slices.ContainsFunc(ops, func(op *operation) bool { return retry.OldRoute(op.refusal) }) {
		time.AfterFunc(first.pacer.Pause(first.next), func() { p.repeat(ctx, ops) })
		return
	}
	go func() { // result callbacks must not block on the catalog
		next, err := p.reroute(ctx, ops)
		if err != nil {
			for _, op := range ops {
				p.finish(ctx, op, nil, err)
			}
			return
		}
		time.AfterFunc(first.pacer.Pause(next), func() { p.repeat(ctx, ops) })
	}()
}

// reroute refreshes the route of operations on one namespace, and returns when to retry.
func (p *Pipeline) reroute(ctx context.Context, ops []*operation) (next retry.Next, err error) {
	ctx, cancel := context.WithDeadline(ctx, ops[0].deadline)
	defer cancel()
	p.rerouting.Lock()
	defer p.rerouting.Unlock()
	if next, err = p.exec.reroute(ctx, &ops[0].admitted); err != nil {
		return next, err
	}
	for _, op := range ops {
		op.route, op.encoded = ops[0].route, nil
		op.address()
	}
	return next, nil
}

// repeat makes the next attempt for each operation whose deadline has not passed.
func (p *Pipeline) repeat(ctx context.Context, ops []*operation) {
	node := ""
	if ops[0].isWrite() {
		node = p.exec.router.target(ops[0].route.Shard)
	}
	now := time.Now()
	for _, op := range ops {
		if ctx.Err() != nil || now.After(op.deadline) {
			p.finish(ctx, op, nil, op.refusal)
			continue
		}
		op.node = node
		p.attempt(ctx, []*operation{op})
	}
}

// finish emits an operation's result and runs the operations that waited for it.
func (p *Pipeline) finish(ctx context.Context, op *operation, response proto.Message, err error) {
	now := shards.Now()
	response, err = p.exec.finish(ctx, &op.admitted, response, err, now)
	if op.byPerson {
		go p.audit(ctx, op, response, err) // result callbacks must not block on the catalog
		return
	}
	p.respond(ctx, op, response, err, now)
}

func (p *Pipeline) audit(ctx context.Context, op *operation, response proto.Message, err error) {
	if err = p.exec.audit(ctx, &op.admitted, response, err); err != nil {
		response = nil
	}
	p.respond(ctx, op, response, err, shards.Now())
}

func (p *Pipeline) respond(ctx context.Context, op *operation, response proto.Message, err error, now shards.Moment) {
	p.count(ctx, op, now.Since(op.timing.came), err)
	op.endSpan(op.span, response, err)
	if err == nil && p.elsewhere != nil && op.consistency != shards.Serializable {
		p.hintLeader(op)
	}
	p.emit(op.source, response, err)
	if op.orderKey.key != "" {
		p.mu.Lock()
		next := p.order.end(op)
		p.mu.Unlock()
		p.release(ctx, next)
	}
	p.running.Done()
}

// count records a completed operation. Empty operations are client heartbeats, and are not counted.
func (p *Pipeline) count(ctx context.Context, op *operation, took time.Duration, err error) {
	if op.source.GetOperation() == nil {
		return
	}
	p.exec.router.cfg.Metrics.observe(op.op, took, err)
	if p.exec.router.cfg.Logged {
		access.From(ctx).Answered(err != nil)
	}
}

// release runs the operations that waited for others on their key.
func (p *Pipeline) release(ctx context.Context, next released) {
	for {
		for _, op := range next.dropped {
			p.finish(ctx, op, nil, op.refusal)
		}
		if len(next.again) > 0 {
			p.again(ctx, next.again)
		}
		if len(next.run) == 0 {
			return
		}
		key, node := next.run[0].orderKey, ""
		route := next.run[len(next.run)-1].route
		if next.run[0].isWrite() { // all writes go to one node on the newest route; see order
			node = p.exec.router.target(route.Shard)
			for _, op := range next.run {
				op.node, op.route = node, route
				op.address()
			}
		}
		p.run(ctx, next.run)
		p.mu.Lock()
		next = p.order.submitted(key, node, route.Epoch)
		p.mu.Unlock()
	}
}
