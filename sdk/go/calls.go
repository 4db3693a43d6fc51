package flotilla

import (
	"context"
	"errors"
	"fmt"
	"time"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

const (
	// silentMax is how long a new stream may say nothing before it is looked into.
	silentMax = 250 * time.Millisecond
	// callsMax is how many calls of a pipeline without a stream are under way at once.
	// Further operations gather for the next one.
	callsMax = 32
	// What one call carries at most, unless a single operation is larger: many proxies
	// take no more than 1 MB.
	callOperationsMax = 1000
	callBytesMax      = 256 << 10
)

type batchCall func(context.Context, *flotillav1.BatchRequest) (*flotillav1.BatchResponse, error)

// listen finds out whether a new stream is held back, and ends it then. The server
// answers an operation that asks for nothing at once, however long others take: if it does
// so to a call, and not on the stream, then the stream does not reach it.
func (p *pipeline) listen(ctx context.Context, end context.CancelCauseFunc, heard <-chan struct{}) {
	quiet := func(d time.Duration) bool {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
			return true
		case <-heard:
		case <-ctx.Done():
		}
		return false
	}
	if !quiet(silentMax) {
		return
	}
	p.ask()
	for n := 1; ; n++ {
		asked := time.Now()
		if p.reaches(ctx) {
			if quiet(max(silentMax, 2*time.Since(asked))) {
				p.support.seemsToHoldBack()
				end(errHeldBack)
			}
			return
		}
		if !quiet(max(silentMax, backoff(n))) {
			return
		}
	}
}

// ask sends an operation that asks for nothing: its answer tells that a stream gets
// through, and nobody waits for it.
func (p *pipeline) ask() {
	_ = p.enqueue(&pending{
		operation: new(flotillav1.Operation), deadline: time.Now().Add(restMax), answered: make(chan *flotillav1.OperationResult, 1),
	}) // a pipeline that takes none has other troubles
}

// reaches reports whether the server answers a call.
func (p *pipeline) reaches(ctx context.Context) bool {
	_, err := p.batch(ctx, &flotillav1.BatchRequest{Operations: []*flotillav1.Operation{{}}})
	var told *Error
	return err == nil || errors.As(fromConnect(err), &told) && told.Reason != flotillav1.Reason_REASON_UNSPECIFIED
}

// call sends operations by calls for as long as streams are held back. It is to be
// called with the token of wake taken, and leaves one if operations wait.
func (p *pipeline) call(ctx context.Context) {
	defer p.signal()
	slots := make(chan struct{}, callsMax)
	for {
		held, again := p.support.held()
		if !held {
			return
		}
		if again { // on the side, so that nobody waits for it
			p.support.tries()
			p.done.Go(func() { p.tryStream(ctx) })
		}
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return
		}
		calls := p.take(nil, callOperationsMax, callBytesMax)
		if len(calls) > 0 {
			p.alight(calls)
			p.done.Go(func() {
				defer func() { <-slots }()
				p.bring(ctx, calls)
			})
			continue
		}
		<-slots
		select {
		case <-p.wake:
		case <-ctx.Done():
			return
		}
	}
}

// alight takes operations out of those whose answers a stream brings.
func (p *pipeline) alight(calls []*pending) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, call := range calls {
		delete(p.flying, call.operation.GetId())
	}
}

// tryStream finds out whether streams are held back still.
func (p *pipeline) tryStream(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, restMax)
	defer cancel()
	s, err := p.open(ctx)
	if err != nil {
		return
	}
	context.AfterFunc(ctx, func() { _ = s.CloseResponse() }) // cancellation alone may not interrupt Receive: see serve
	if err := s.Send(&flotillav1.PipelineRequest{Operations: []*flotillav1.Operation{{}}}); err != nil {
		return
	}
	if _, err := s.Receive(); err != nil {
		return
	}
	p.support.answers()
	_ = s.CloseRequest()
}

// bring has a call carry operations, and hands out the answers.
func (p *pipeline) bring(ctx context.Context, calls []*pending) {
	request := &flotillav1.BatchRequest{Operations: make([]*flotillav1.Operation, len(calls))}
	var latest time.Time
	for i, call := range calls {
		request.Operations[i] = call.operation
		if call.deadline.After(latest) {
			latest = call.deadline
		}
	}
	limited, cancel := context.WithDeadline(ctx, latest)
	defer cancel()
	response, err := p.batch(limited, request)
	switch {
	case err != nil && ctx.Err() != nil:
		err = unreachable(ErrClosed, true)
	case err != nil:
		err = fromConnect(err)
	case len(response.GetResults()) != len(calls):
		err = unreachable(fmt.Errorf("it answered %d operations of %d", len(response.GetResults()), len(calls)), true)
	}
	if err != nil {
		if half := len(calls) / 2; half > 0 && (tooLarge(err) || isNotText(err)) { // for the tenant, or a proxy
			p.bring(ctx, calls[:half])
			p.bring(ctx, calls[half:])
			return
		}
		end := new(cut)
		for _, call := range calls {
			call.err = broken(err, true, end)
			close(call.answered)
		}
		return
	}
	for i, call := range calls {
		result := response.GetResults()[i]
		if len(calls) > 1 && result.GetError().GetInfo().GetMetadata()["limit"] == "batch_answer_bytes_max" {
			p.bring(ctx, calls[i:i+1]) // the others' answers left no room for this one
			continue
		}
		call.answered <- result
	}
}

// tooLarge reports whether a call was refused for its size.
func tooLarge(err error) bool {
	var told *Error
	return errors.As(err, &told) && (told.Reason == flotillav1.Reason_REASON_TOO_LARGE ||
		told.Reason == flotillav1.Reason_REASON_UNSPECIFIED && told.Code == connect.CodeResourceExhausted)
}
