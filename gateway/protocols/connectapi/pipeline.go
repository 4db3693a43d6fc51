package connectapi

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/wire"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// operationTimeout is the timeout of each operation in a batch or pipeline.
	operationTimeout = 10 * time.Second
	// pipelineOperationsMax is the number of pending operations at which a pipeline stops reading.
	pipelineOperationsMax = 16_384
	// pipelineBytesMax is the same limit for the total size of pending requests and unsent responses.
	pipelineBytesMax = 32 << 20
	// pipelineResponseBytesMax is the size of unsent responses at which reads pause.
	pipelineResponseBytesMax = 16 << 20
	// pipelineUnsentBytesMax limits all unsent responses. Responses to writes arrive while the shard applies entries,
	// which cannot block. The stream is therefore closed if it exceeds this limit or the tenant's response buffer
	// (see unread.Answers).
	pipelineUnsentBytesMax = 128 << 20
	// pipelineMessageBytes is the size at which a response message is full.
	pipelineMessageBytes = 1 << 20
)

// Pipeline implements KVService. The call's goroutine starts operations, and a second one sends their results in
// batches.
func (h *kvHandler) Pipeline(ctx context.Context, stream *connect.BidiStream[flotillav1.PipelineRequest, flotillav1.PipelineResponse]) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	principal := principalOf(ctx)
	ofTenant := h.Unread.Open(principal.Tenant)
	defer ofTenant.Close()
	responses := newResponseQueue(ofTenant)
	defer responses.giveUp()
	stall := intercept.NewStall(ctx, h.StallMax)
	defer stall.Close()
	sent := make(chan error, 1)
	go func() {
		err := responses.send(func(message *flotillav1.PipelineResponse) error {
			return stall.Send(func() error { return stream.Send(message) })
		})
		if err != nil {
			cancel(err)
		}
		sent <- err
	}()
	pending := &pendingMessages{call: intercept.InFlight(ctx)}
	pipeline := h.Exec.NewPipeline(operationTimeout, func(op *flotillav1.Operation, response proto.Message, err error) {
		pending.finishOne()
		if !responses.add(h.resultOf(ctx, op, response, err), operationBytes(op)) {
			cancel(fmt.Errorf("%w: the client is not reading its responses", shards.ErrOutcomeUnknown))
		}
	}, responses.awaitCapacity)
	pipeline.TraceEach()
	pipeline.CorkResponses(responses.Cork)
	if h.APIURL != nil {
		pipeline.Elsewhere(func(namespace, node string) {
			if url := h.APIURL(node); url != "" {
				responses.addLeader(&flotillav1.NamespaceLeader{Namespace: namespace, ApiUrl: url})
			}
		})
	}
	err := receiveOperations(ctx, pending.receiver(stream.Receive), responses, func(ops []*flotillav1.Operation) { pipeline.Start(ctx, ops) })
	pipeline.Wait()
	responses.Close()
	return errors.Join(err, <-sent)
}

// receiveOperations starts operations as they arrive, until the client closes its side or the node stops.
func receiveOperations(
	ctx context.Context, receive func() (*flotillav1.PipelineRequest, error),
	responses *responseQueue, start func([]*flotillav1.Operation),
) error {
	return intercept.ReceiveEach(ctx, receive, func(message *flotillav1.PipelineRequest) error {
		if n := len(message.GetOperations()); n > pipelineOperationsMax {
			return &tenancy.TooLargeError{Limit: "operations of a message", Value: uint64(n), Max: pipelineOperationsMax}
		}
		size := 0
		for _, op := range message.GetOperations() {
			size += operationBytes(op)
		}
		if err := responses.admit(ctx, len(message.GetOperations()), size); err != nil {
			return err
		}
		start(message.GetOperations())
		return nil
	})
}

// overheadBytes is the size of an operation or result without its keys and values.
const overheadBytes = 64

// operationBytes estimates a request's size. It runs twice per operation, so it has fast paths.
func operationBytes(op *flotillav1.Operation) int {
	switch o := op.GetOperation().(type) {
	case *flotillav1.Operation_Get:
		return overheadBytes + len(o.Get.GetKey())
	case *flotillav1.Operation_Put:
		return overheadBytes + len(o.Put.GetKey()) + len(o.Put.GetValue())
	case *flotillav1.Operation_Call:
		return overheadBytes + len(o.Call.GetTypeUrl()) + len(o.Call.GetValue())
	default:
		return overheadBytes + wire.Size(op)
	}
}

// resultBytes estimates a result's size, and never underestimates it.
func resultBytes(result *flotillav1.OperationResult) int {
	switch r := result.GetResult().(type) {
	case *flotillav1.OperationResult_Get:
		return 2*overheadBytes + len(r.Get.GetKv().GetKey()) + len(r.Get.GetKv().GetValue())
	case *flotillav1.OperationResult_Put:
		if r.Put.GetPrevKv() == nil {
			return overheadBytes
		}
	case *flotillav1.OperationResult_Call:
		return overheadBytes + len(r.Call.GetTypeUrl()) + len(r.Call.GetValue())
	}
	return overheadBytes + wire.Size(result)
}

// responseQueue batches a pipeline's responses and limits its pending operations.
type responseQueue struct {
	*unread.Queue[*flotillav1.OperationResult]
	// ofTenant is the tenant's share of the node's response buffer.
	ofTenant *unread.Part

	mu sync.Mutex
	// leaders holds up to leadersMax hints for the next message.
	leaders []*flotillav1.NamespaceLeader
}

func newResponseQueue(ofTenant *unread.Part) *responseQueue {
	return &responseQueue{Queue: unread.NewQueue[*flotillav1.OperationResult](pipelineUnsentBytesMax, ofTenant), ofTenant: ofTenant}
}

// admit waits until the pipeline can accept more operations.
func (q *responseQueue) admit(ctx context.Context, operations, bytes int) error {
	err := q.Wait(ctx, func(l unread.Load) bool {
		onWay := l.Begun + l.Unsent
		return onWay == 0 || onWay+operations <= pipelineOperationsMax && l.BegunBytes+l.UnsentBytes+bytes <= pipelineBytesMax
	})
	if err == nil {
		q.Begin(operations, bytes)
	}
	return err
}

// awaitCapacity waits until another response fits. It fails if the tenant's response buffer is full.
func (q *responseQueue) awaitCapacity(ctx context.Context) error {
	if q.ofTenant.Full() {
		return q.ofTenant.Refused()
	}
	if q.UnsentBytes() < pipelineResponseBytesMax {
		return nil
	}
	if err := q.Wait(ctx, func(l unread.Load) bool { return l.UnsentBytes < pipelineResponseBytesMax }); err != nil {
		return fmt.Errorf("wait for the client to read responses: %w", ctx.Err())
	}
	return nil
}

// add queues an operation's result. requestBytes is the size of its request.
func (q *responseQueue) add(result *flotillav1.OperationResult, requestBytes int) (kept bool) {
	return q.Add(result, resultBytes(result), 1, requestBytes)
}

// leadersMax limits the unsent leader hints. Dropped hints are repeated later.
const leadersMax = 256

// addLeader adds a leader hint to the next message.
func (q *responseQueue) addLeader(leader *flotillav1.NamespaceLeader) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.leaders) < leadersMax {
		q.leaders = append(q.leaders, leader)
	}
}

// send sends responses until the queue is closed and empty, or sending fails.
func (q *responseQueue) send(send func(*flotillav1.PipelineResponse) error) error {
	return q.Send(pipelineMessageBytes, func(results []*flotillav1.OperationResult) error {
		return send(&flotillav1.PipelineResponse{Results: results, Leaders: q.takeLeaders()})
	})
}

func (q *responseQueue) takeLeaders() []*flotillav1.NamespaceLeader {
	q.mu.Lock()
	defer q.mu.Unlock()
	leaders := q.leaders
	q.leaders = nil
	return leaders
}

// errOver ends the queue of a closed stream.
var errOver = errors.New("the stream has ended")

// giveUp drops unsent responses once the stream is finished.
func (q *responseQueue) giveUp() { q.End(errOver) }
