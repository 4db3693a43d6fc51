package flotilla

import (
	"context"
	"errors"
	"fmt"
	"time"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/sdk/go/internal/pacing"
)

const (
	// silentMax is how long a new stream can be silent before it is probed.
	silentMax = 250 * time.Millisecond
	// callsMax limits concurrent Batch calls when streaming is unavailable. Other operations wait for the next
	// call.
	callsMax = 32
	// Limits per Batch call, unless a single operation is larger. Many proxies reject more than 1 MB.
	callOperationsMax = 1000
	callBytesMax      = 256 << 10
)

type batchCall func(context.Context, *flotillav1.BatchRequest) (*flotillav1.BatchResponse, error)

// detectBuffering cancels a new stream if a proxy is buffering it. The server always responds to an empty operation
// immediately. If that works in a unary call but not on the stream, the stream is blocked.
func (p *pipeline) detectBuffering(ctx context.Context, end context.CancelCauseFunc, heard <-chan struct{}) {
	quiet := func(d time.Duration) bool { return pacing.SleepOrStop(ctx, heard, d) }
	if !quiet(silentMax) {
		return
	}
	p.probe()
	for n := 1; ; n++ {
		asked := time.Now()
		if p.reaches(ctx) {
			if quiet(max(silentMax, 2*time.Since(asked))) {
				p.support.markMaybeBlocked()
				end(errStreamsBlocked)
			}
			return
		}
		if !quiet(max(silentMax, backoff(n))) {
			return
		}
	}
}

// probe sends an empty operation to test the stream, without waiting for the response.
func (p *pipeline) probe() {
	_ = p.enqueue(&pending{
		operation: new(flotillav1.Operation), deadline: time.Now().Add(streamCloseTimeout), result: make(chan *flotillav1.OperationResult, 1),
	}) // a full or closed pipeline needs no probe
}

// reaches reports whether the server responds to a unary call.
func (p *pipeline) reaches(ctx context.Context) bool {
	_, err := p.batch(ctx, &flotillav1.BatchRequest{Operations: []*flotillav1.Operation{{}}})
	var apiErr *Error
	return err == nil || errors.As(fromConnect(err), &apiErr) && apiErr.Reason != flotillav1.Reason_REASON_UNSPECIFIED
}

// call sends operations in Batch calls while streams are blocked. The caller must have received from p.wake,
// which is signaled again on return.
func (p *pipeline) call(ctx context.Context) {
	defer p.signal()
	slots := make(chan struct{}, callsMax)
	for {
		held, again := p.support.blocked()
		if !held {
			return
		}
		if again { // probe in the background
			p.support.postponeProbe()
			p.done.Go(func() { p.tryStream(ctx) })
		}
		select {
		case slots <- struct{}{}:
		case <-ctx.Done():
			return
		}
		calls := p.take(nil, callOperationsMax, callBytesMax)
		if len(calls) > 0 {
			p.detach(calls)
			p.done.Go(func() {
				defer func() { <-slots }()
				p.sendBatch(ctx, calls)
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

// detach removes calls from the set that expects responses on the stream.
func (p *pipeline) detach(calls []*pending) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, call := range calls {
		delete(p.inFlight, call.operation.GetId())
	}
}

// tryStream checks whether streams are still blocked.
func (p *pipeline) tryStream(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, streamCloseTimeout)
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
	p.support.markWorking()
	_ = s.CloseRequest()
}

// sendBatch sends operations in one Batch call and delivers the results.
func (p *pipeline) sendBatch(ctx context.Context, calls []*pending) {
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
		err = unreachable(fmt.Errorf("received %d results for %d operations", len(response.GetResults()), len(calls)), true)
	}
	if err != nil {
		if half := len(calls) / 2; half > 0 && (tooLarge(err) || isInvalidUTF8(err)) { // the limit can be the tenant's or a proxy's
			p.sendBatch(ctx, calls[:half])
			p.sendBatch(ctx, calls[half:])
			return
		}
		end := new(streamFailure)
		for _, call := range calls {
			call.err = broken(err, true, end)
			close(call.result)
		}
		return
	}
	for i, call := range calls {
		result := response.GetResults()[i]
		if len(calls) > 1 && result.GetError().GetInfo().GetMetadata()["limit"] == "batch_answer_bytes_max" {
			p.sendBatch(ctx, calls[i:i+1]) // the other results filled the response
			continue
		}
		call.result <- result
	}
}

// tooLarge reports whether a call was rejected because of its size.
func tooLarge(err error) bool {
	var apiErr *Error
	return errors.As(err, &apiErr) && (apiErr.Reason == flotillav1.Reason_REASON_TOO_LARGE ||
		apiErr.Reason == flotillav1.Reason_REASON_UNSPECIFIED && apiErr.Code == connect.CodeResourceExhausted)
}
