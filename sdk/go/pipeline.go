package flotilla

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"runtime"
	"slices"
	"sync"
	"time"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
)

// Limits per pipeline message. The server accepts 4 MiB, and a single operation may exceed messageBytesMax.
const (
	messageOperationsMax = 1024
	messageBytesMax      = 1 << 20
	// waitingMax limits the send queue.
	waitingMax = 65_536
	// deferMax is how long a deferrable operation waits to be batched with others.
	deferMax = time.Millisecond
	// streamIdleAfter is the idle check interval. An unused stream is closed after one to two intervals.
	streamIdleAfter = time.Minute
	// probeIdleAfter replaces it for a stream that has carried only probes. Most processes of a fleet only wait, and each open stream
	// costs the server memory and CPU time.
	probeIdleAfter = 250 * time.Millisecond
	// streamCloseTimeout is the timeout for closing or probing a stream.
	streamCloseTimeout = 5 * time.Second
	// operationBytesMax limits an operation's size. A larger message would fail the stream and all its calls.
	operationBytesMax = 4<<20 - 4096
)

type stream = connect.BidiStreamForClientSimple[flotillav1.PipelineRequest, flotillav1.PipelineResponse]

// A pipeline multiplexes concurrent operations over one stream, which it opens on demand. If streams are
// blocked, it falls back to Batch calls.
//
// While one message is being sent, operations accumulate for the next. Batches therefore grow with the load,
// but a single call is never delayed. See regrouper for the calls of queue workers.
type pipeline struct {
	open func(context.Context) (*stream, error)
	// learn receives the server's leader hints.
	learn func([]*flotillav1.NamespaceLeader)
	// batch is the fallback for when support reports that streams are blocked.
	batch   batchCall
	support *streamSupport

	mu       sync.Mutex
	wake     chan struct{} // signaled when operations are queued
	unneeded chan struct{} // see closeIfIdle
	waiting  []*pending
	// deferrable is true if all queued operations can wait for the next regular operation, up to deferMax.
	deferrable bool
	// flusher calls flush once the first deferrable operation has waited for deferMax.
	flusher *time.Timer
	regroup regrouper
	closed  bool
	lastID  uint64
	// inFlight contains the operations sent on the current stream, by ID.
	inFlight map[uint64]*pending

	// timers enforces deadlines. A context per call would double the call's cost.
	timers sync.Pool

	stop context.CancelFunc
	done sync.WaitGroup
}

// pending is a queued or in-flight operation.
type pending struct {
	operation  *flotillav1.Operation
	bytes      int
	deadline   time.Time
	deferrable bool                             // can wait for deferMax
	result     chan *flotillav1.OperationResult // buffered; closed if the stream fails
	err        error                            // set before the channel is closed
	sent       bool
	sentAt     time.Time
}

func newPipeline(server flotillav1connect.KVServiceClient, support *streamSupport, learn func([]*flotillav1.NamespaceLeader)) *pipeline {
	ctx, stop := context.WithCancel(context.Background()) //nolint:forbidigo // the stream outlives every call; close ends it
	p := &pipeline{
		open: server.Pipeline, learn: learn, batch: server.Batch, support: support,
		wake: make(chan struct{}, 1), unneeded: make(chan struct{}), inFlight: make(map[uint64]*pending), stop: stop,
	}
	p.timers.New = func() any { return time.NewTimer(time.Hour) }
	p.done.Go(func() { p.run(ctx) })
	return p
}

func (p *pipeline) close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.stop()
	p.done.Wait()
}

// start queues an operation. bytes is its estimated size.
func (p *pipeline) start(deadline time.Time, op *flotillav1.Operation, bytes int, deferrable bool) (*pending, error) {
	call := &pending{operation: op, bytes: bytes, deadline: deadline, deferrable: deferrable, result: make(chan *flotillav1.OperationResult, 1)}
	return call, p.enqueue(call)
}

// errSlow means that an operation is still pending, and that the caller must wait for it again.
var errSlow = errors.New("the operation is slow")

// wait returns an operation's result. If slowAfter is positive, it returns errSlow after that time.
func (p *pipeline) wait(ctx context.Context, call *pending, slowAfter time.Duration) (*flotillav1.OperationResult, error) {
	limit := time.Until(call.deadline)
	early := 0 < slowAfter && slowAfter < limit
	if early {
		limit = slowAfter
	}
	timer, _ := p.timers.Get().(*time.Timer)
	timer.Reset(limit)
	defer func() {
		timer.Stop()
		p.timers.Put(timer)
	}()
	select {
	case result, ok := <-call.result:
		if !ok {
			return nil, call.err
		}
		if result.GetError() != nil {
			return nil, fromProto(result.GetError())
		}
		return result, nil
	case <-ctx.Done():
		return nil, interrupted(context.Cause(ctx), ctx.Err(), p.abandon(call))
	case <-timer.C:
		if early {
			return nil, errSlow
		}
		return nil, interrupted(context.DeadlineExceeded, context.DeadlineExceeded, p.abandon(call))
	}
}

func (p *pipeline) enqueue(call *pending) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return unreachable(ErrClosed, false)
	}
	if call.bytes > operationBytesMax {
		return &Error{
			Code: connect.CodeInvalidArgument, Reason: flotillav1.Reason_REASON_TOO_LARGE,
			Message: fmt.Sprintf("the request is about %d bytes, but the limit is %d: split it into smaller requests", call.bytes, operationBytesMax),
		}
	}
	if len(p.waiting) >= waitingMax {
		return &Error{
			Code: connect.CodeResourceExhausted, Reason: flotillav1.Reason_REASON_SHARD_BUSY,
			Message: "the client's send queue is full",
		}
	}
	p.lastID++
	call.operation.Id = p.lastID
	p.waiting = append(p.waiting, call)
	deferrable := p.regroup.holds(call, len(p.waiting)) || call.deferrable
	switch first := len(p.waiting) == 1; {
	case first && deferrable:
		p.deferrable = true
		p.flusher = time.AfterFunc(deferMax, p.flush)
	case !deferrable && (first || p.deferrable):
		if p.deferrable {
			p.flusher.Stop()
		}
		p.deferrable = false
		p.signal()
	}
	return nil
}

// flush sends any deferred operations.
func (p *pipeline) flush() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.deferrable && len(p.waiting) > 0 {
		p.signal()
	}
	p.deferrable = false
	p.regroup.end(false)
}

// signal wakes the sender.
func (p *pipeline) signal() {
	select {
	case p.wake <- struct{}{}:
	default:
	}
}

// closeIfIdle closes the stream early, unless it has operations.
func (p *pipeline) closeIfIdle() {
	select {
	case p.unneeded <- struct{}{}:
	default: // there is no stream, or it is sending
	}
}

// abandon forgets a call, and reports whether it was sent.
func (p *pipeline) abandon(call *pending) (sent bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, flies := p.inFlight[call.operation.GetId()]; flies {
		delete(p.inFlight, call.operation.GetId())
	} else {
		for i, other := range p.waiting {
			if other == call {
				p.waiting = append(p.waiting[:i], p.waiting[i+1:]...)
				break
			}
		}
	}
	return call.sent
}

// run sends operations over streams or Batch calls until the pipeline is closed.
func (p *pipeline) run(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			p.fail(unreachable(ErrClosed, true))
			return
		case <-p.wake:
		}
		if held, _ := p.support.blocked(); held {
			p.call(ctx)
			continue
		}
		err := p.serve(ctx)
		switch {
		case err == nil:
		case ctx.Err() != nil:
			p.fail(unreachable(ErrClosed, true))
		case errors.Is(err, errStreamsBlocked):
			p.requeue()
		default:
			p.fail(err)
		}
	}
}

// serve opens a stream and sends operations until it fails or becomes idle.
func (p *pipeline) serve(ctx context.Context) error {
	ctx, end := context.WithCancelCause(ctx)
	cancel := func() { end(nil) }
	defer cancel()
	s, err := p.open(ctx)
	if err != nil {
		return fromConnect(err)
	}
	ended, heard := make(chan struct{}), make(chan struct{})
	var receiveErr error // set before ended is closed
	go func() {
		defer close(ended)
		receiveErr = p.receive(s, heard)
	}()
	p.done.Go(func() { p.detectBuffering(ctx, end, heard) })
	sendErr := p.send(ctx, s, ended)
	if errors.Is(context.Cause(ctx), errStreamsBlocked) {
		// Ending the request would make a buffering proxy forward it. Closing the response resets the stream instead,
		// which cancellation alone does not do once the response headers have arrived.
		_ = s.CloseResponse()
		<-ended
		return errStreamsBlocked
	}
	if errors.Is(sendErr, errIdle) {
		timer := time.AfterFunc(streamCloseTimeout, cancel)
		defer timer.Stop()
		closeErr := s.CloseRequest()
		<-ended
		if errors.Is(receiveErr, io.EOF) {
			return nil
		}
		return fromConnect(errors.Join(closeErr, receiveErr))
	}
	if sendErr != nil && !errors.Is(sendErr, io.EOF) {
		// HTTP/2 checks the context only after the request body is closed.
		closeErr := s.CloseRequest()
		cancel()
		<-ended
		return fromConnect(errors.Join(sendErr, closeErr))
	}
	// The server closed the stream, and the receiver has the cause.
	<-ended
	return fromConnect(receiveErr)
}

// errIdle closes an idle stream.
var errIdle = errors.New("the pipeline is idle")

// send sends queued operations. It returns nil or io.EOF if the server closed the stream, and errIdle if the
// stream is idle.
func (p *pipeline) send(ctx context.Context, s *stream, ended <-chan struct{}) error {
	var message flotillav1.PipelineRequest
	var calls []*pending
	rest := time.NewTicker(probeIdleAfter)
	defer rest.Stop()
	used, onlyProbes := true, true
	for {
		// Yield while the queue keeps growing, to build larger batches.
		for before := -1; before < min(p.queued(), messageOperationsMax); {
			before = p.queued()
			runtime.Gosched()
		}
		calls = p.take(calls[:0], messageOperationsMax, messageBytesMax)
		if len(calls) > 0 {
			used = true
			message.Operations = message.Operations[:0]
			for _, call := range calls {
				message.Operations = append(message.Operations, call.operation)
				if onlyProbes && call.operation.GetOperation() != nil {
					onlyProbes = false
					rest.Reset(streamIdleAfter)
				}
			}
			err := s.Send(&message)
			if isInvalidUTF8(err) {
				err = p.sendEach(s, calls)
			}
			if err != nil {
				return err
			}
			continue
		}
		select {
		case <-p.wake:
		case <-p.unneeded:
			if p.idle() {
				return errIdle
			}
		case <-rest.C:
			if !used && p.idle() {
				return errIdle
			}
			used = false
		case <-ended:
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// sendEach sends operations individually, so that only those with invalid UTF-8 fail.
func (p *pipeline) sendEach(s *stream, calls []*pending) error {
	for _, call := range calls {
		err := s.Send(&flotillav1.PipelineRequest{Operations: []*flotillav1.Operation{call.operation}})
		if isInvalidUTF8(err) {
			p.reject(call, fromConnect(err))
		} else if err != nil {
			return err
		}
	}
	return nil
}

// reject fails an operation, unless its caller has given up.
func (p *pipeline) reject(call *pending, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, waits := p.inFlight[call.operation.GetId()]; waits {
		delete(p.inFlight, call.operation.GetId())
		call.err = err
		close(call.result)
	}
}

// queued returns the length of the send queue.
func (p *pipeline) queued() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.waiting)
}

// idle reports whether no operations are queued or in flight.
func (p *pipeline) idle() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.waiting) == 0 && len(p.inFlight) == 0
}

// take dequeues the next batch and marks it as in flight.
func (p *pipeline) take(calls []*pending, operationsMax, bytesMax int) []*pending {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.deferrable {
		return calls
	}
	bytes, n, now := 0, 0, time.Now()
	for n < len(p.waiting) && n < operationsMax {
		call := p.waiting[n]
		if bytes += call.bytes; n > 0 && bytes > bytesMax {
			break
		}
		call.sent, call.sentAt = true, now
		p.inFlight[call.operation.GetId()] = call
		calls = append(calls, call)
		n++
	}
	kept := copy(p.waiting, p.waiting[n:])
	clear(p.waiting[kept:])
	p.waiting = p.waiting[:kept]
	return calls
}

// receive delivers results until the stream ends.
func (p *pipeline) receive(s *stream, heard chan<- struct{}) error {
	var calls []*pending
	for first := true; ; first = false {
		message, err := s.Receive()
		if err != nil {
			return err
		}
		if first {
			close(heard)
		}
		if first || !p.support.streams.Load() { // another stream's failure may have reset it
			p.support.markWorking()
		}
		p.learn(message.GetLeaders())
		calls = p.match(calls[:0], message.GetResults())
		for i, call := range calls {
			if call != nil {
				call.result <- message.GetResults()[i]
			}
		}
	}
}

// match removes the in-flight call for each result and appends it to calls. Abandoned calls are nil.
func (p *pipeline) match(calls []*pending, results []*flotillav1.OperationResult) []*pending {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, result := range results {
		calls = append(calls, p.inFlight[result.GetId()])
		delete(p.inFlight, result.GetId())
	}
	p.regroup.completed(calls)
	return calls
}

// requeue requeues the operations of a blocked stream. If the stream is delivered after all, request IDs prevent
// duplicate writes.
func (p *pipeline) requeue() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiting = slices.AppendSeq(p.waiting, maps.Values(p.inFlight))
	clear(p.inFlight)
	p.deferrable = false
	if len(p.waiting) > 0 {
		p.signal()
	}
}

// fail fails all operations. Unsent operations are known not to have been applied.
func (p *pipeline) fail(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	end := new(streamFailure)
	for id, call := range p.inFlight {
		delete(p.inFlight, id)
		call.err = broken(err, true, end)
		close(call.result)
	}
	for _, call := range p.waiting {
		call.err = broken(err, false, end)
		close(call.result)
	}
	clear(p.waiting)
	p.waiting = p.waiting[:0]
}

// broken converts a stream error into the error for one of its operations.
func broken(err error, sent bool, end *streamFailure) error {
	var e *Error
	if !errors.As(err, &e) {
		e = unreachable(err, sent)
	}
	own := *e
	own.unknown, own.stream = sent && e.unknown, end
	return own.typed()
}
