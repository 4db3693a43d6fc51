package route

import (
	"context"
	"slices"
	"sync"
	"time"

	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/flotillakv/flotilla/gateway/access"
	"github.com/flotillakv/flotilla/gateway/gather"
	"github.com/flotillakv/flotilla/gateway/intercept"
	"github.com/flotillakv/flotilla/gateway/meter"
	"github.com/flotillakv/flotilla/gateway/retry"
	"github.com/flotillakv/flotilla/gateway/traces"
	"github.com/flotillakv/flotilla/internal/waitlock"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// A Pipeline runs independent operations side by side, as one connection or
// batch sends them. Single-key operations keep their order per key; nothing
// else is promised. Each operation is answered exactly once.
type Pipeline struct {
	exec    *Executor
	timeout time.Duration
	emit    func(*flotillav1.Operation, proto.Message, error)
	room    func(context.Context) error
	// elsewhere is Elsewhere's.
	elsewhere func(namespace, node string)
	traceEach bool
	// reading holds a token for each group of reads that is being read.
	reading chan struct{}

	gathered *gather.Gatherer[readGroup, *operation]

	mu    sync.Mutex // guards what follows
	order *order
	led   ledElsewhere

	// rerouting is held while a route is found anew: one look-up serves all that need it.
	rerouting waitlock.Mutex
	running   sync.WaitGroup
}

// NewPipeline makes a pipeline whose answers go to emit, with a response or an
// error. Emit is called from several goroutines, also such that others wait
// for: it must not block. An operation that takes longer than the timeout is
// answered with an error.
//
// A few bytes may ask for many, so room is called before each read: it returns
// once there is room for one more answer, or why there will be none. Besides
// what it lets through, readsMax answers may be on their way.
func (e *Executor) NewPipeline(
	timeout time.Duration, emit func(*flotillav1.Operation, proto.Message, error), room func(context.Context) error,
) *Pipeline {
	return &Pipeline{
		exec: e, timeout: timeout, emit: emit, room: room, order: newOrder(),
		reading: make(chan struct{}, readsMax), gathered: gather.New[readGroup, *operation](gatheredReadersMax, gatheredMax),
	}
}

// Elsewhere has tell called when operations on a namespace were brought to another
// node, which leads its shard: at most once a second for each node and namespace. Like
// emit it must not block. It is to be called before Start.
func (p *Pipeline) Elsewhere(tell func(namespace, node string)) { p.elsewhere = tell }

const (
	// readsMax bounds the groups of a pipeline that read at the same time.
	readsMax = 8
	// gatheredReadersMax is how many groups of single-key reads of one shard are
	// on their way at the same time. While they are, further reads gather: a
	// large group shares a round of Raft and an iterator, and goes through the
	// key space once.
	gatheredReadersMax = 2
	// gatheredMax is the most reads of one group.
	gatheredMax = 2048
)

// operation is one operation on its way.
type operation struct {
	admitted
	source   *flotillav1.Operation
	orderKey orderKey // its key is empty if the operation has no single key
	deadline time.Time

	pacer   retry.Pacer
	refusal error // of the last attempt

	span trace.Span // nil if nobody traces it

	// What follows is of writes. node is where it is brought, and encoded what is.
	node    string
	encoded []byte
	next    retry.Next // after the last attempt

	// place and again are the order's: its place among all operations, and whether
	// it was refused before.
	place uint64
	again bool
}

func (op *operation) isWrite() bool { return op.command != nil }

// Start brings operations on their way; answers come later. It must not be
// called any more once Wait was.
func (p *Pipeline) Start(ctx context.Context, sources []*flotillav1.Operation) {
	ready := make([]*operation, 0, len(sources))
	now := shards.Now()
	for _, source := range sources {
		op := &operation{source: source}
		err := op.open()
		if err == nil && judges(op.op, op.request) { // others must not wait for that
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

// startOne reports whether an operation may run now. Else it was refused, as it is for err, or waits for others of its key.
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
	p.running.Add(1) // until finish
	if op.isWrite() {
		op.node = p.exec.router.target(op.route.Shard)
	}
	return p.begin(op)
}

// Wait returns when every operation that was started is answered.
func (p *Pipeline) Wait() { p.running.Wait() }

// begin reports whether the operation may run now, or waits for others of its key.
func (p *Pipeline) begin(op *operation) bool {
	if op.orderKey.key == "" {
		return true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.order.begin(op)
}

func (p *Pipeline) admit(ctx context.Context, op *operation) (err error) {
	defer intercept.Recovered(&err) // it may run on no caller's goroutine
	key := op.op.Key(op.request)
	a, err := p.exec.admit(ctx, op.op, op.request, 1, (*meter.Meter).AdmitEach)
	if err != nil {
		return err
	}
	op.admitted = a
	op.orderKey = orderKey{op.namespace, string(key)}
	return nil
}

// Reads reports whether an operation changes nothing.
func Reads(source *flotillav1.Operation) bool {
	op := operation{source: source}
	return op.open() == nil && machine.ReadOnly(op.op, op.request)
}

// open finds the request of an operation and its row.
func (op *operation) open() error {
	var request proto.Message
	switch o := op.source.GetOperation().(type) {
	case nil:
		return &mvcc.InvalidError{Field: "operation", Message: "one of get, range, put, delete, txn and call must be set"}
	case *flotillav1.Operation_Get: // the most frequent ones without reflection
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

// openCall is open for an operation that has no member of its own.
func (op *operation) openCall(call *anypb.Any) error {
	message, err := call.UnmarshalNew()
	if err != nil {
		return &mvcc.InvalidError{Field: "call", Message: "is none that this version knows"}
	}
	request, ok := message.(Request)
	called := machine.OpOf(message)
	if !ok || called == nil || !called.IsCall || called.Audit != nil {
		return &mvcc.InvalidError{Field: "call", Message: "is none that goes with others: send it by itself"}
	}
	op.request, op.op = request, called
	if intercept.WaitOf(message) != 0 {
		return &mvcc.InvalidError{Field: "wait", Message: "would hold up others: take a place in the line, and wait with WaitService"}
	}
	return nil
}

// run brings operations on their way: writes into their shards' lines, reads of
// single keys to those of their shard, and ranges on a goroutine of their own,
// so that nothing waits for them.
func (p *Pipeline) run(ctx context.Context, ops []*operation) {
	now, deadline := shards.Now(), time.Now().Add(p.timeout)
	for _, op := range ops {
		op.deadline = deadline
		op.timing.begin(now)
	}
	p.attempt(ctx, ops)
}

// attempt is run for operations that have their deadline.
func (p *Pipeline) attempt(ctx context.Context, ops []*operation) {
	var reads map[readGroup][]*operation
	for _, op := range ops {
		group := readGroup{shard: op.route.Shard, consistency: op.consistency}
		switch {
		case op.isWrite():
			p.submit(ctx, op)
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

func (p *Pipeline) submit(ctx context.Context, op *operation) {
	if op.encoded == nil {
		var err error
		if op.encoded, err = shards.Encode(op.command); err != nil {
			p.finish(ctx, op, nil, err)
			return
		}
	}
	call := &shards.Call{
		Tenant: op.tenant, Weight: op.weight, Command: op.encoded, Deadline: op.deadline, FreesSpace: shards.FreesSpace(op.command),
		Done: func(r machine.Result) { p.answered(ctx, op, r) },
	}
	if err := p.exec.router.attempt(op.node, op.route.Shard, call, &op.timing, op.span); err != nil {
		p.answered(ctx, op, machine.Result{Err: err})
	}
}

// answered takes the outcome of an attempt. One that was refused, and may be tried
// again, is, when those that run of its key are answered.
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

// again brings operations of one key, or a single one, on their way once more, in their
// order: at once to where they are said to belong, else after a pause.
func (p *Pipeline) again(ctx context.Context, ops []*operation) {
	first := ops[0]
	if !slices.ContainsFunc(ops, func(op *operation) bool { return retry.OldRoute(op.refusal) }) {
		time.AfterFunc(first.pacer.Pause(first.next), func() { p.repeat(ctx, ops) })
		return
	}
	go func() { // those who answer must not wait for the catalog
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

// reroute finds the route of operations on one namespace anew, and tells when to ask there.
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

// repeat is the next attempt of operations, for which there has to be time.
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

// finish answers an operation and runs those that waited for it.
func (p *Pipeline) finish(ctx context.Context, op *operation, response proto.Message, err error) {
	now := shards.Now()
	response, err = p.exec.finish(ctx, &op.admitted, response, err, now)
	p.count(ctx, op, now.Since(op.timing.came), err)
	op.endSpan(op.span, response, err)
	if err == nil && p.elsewhere != nil && op.consistency != shards.Serializable {
		p.tellElsewhere(op)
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

// count counts an operation that was answered. An empty one is none: it is how clients ask whether they are heard.
func (p *Pipeline) count(ctx context.Context, op *operation, took time.Duration, err error) {
	if op.source.GetOperation() == nil {
		return
	}
	p.exec.router.cfg.Metrics.observe(op.op, took, err)
	if p.exec.router.cfg.Logged {
		access.From(ctx).Answered(err != nil)
	}
}

// release runs what waited for others of its key.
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
		if next.run[0].isWrite() { // to one node by the newest route, see order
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
