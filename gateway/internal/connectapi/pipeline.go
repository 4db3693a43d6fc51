package connectapi

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/intercept"
	"github.com/flotillakv/flotilla/gateway/unread"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// operationTimeout is how long an operation of a batch or pipeline may
	// take.
	operationTimeout = 10 * time.Second
	// pipelineOperationsMax bounds the operations of one pipeline that are not
	// yet answered. A caller that sends more is not read from until some are.
	pipelineOperationsMax = 16_384
	// pipelineBytesMax bounds their requests and the answers not yet sent, in
	// bytes, likewise.
	pipelineBytesMax = 32 << 20
	// pipelineAnswerBytesMax is from how many bytes of answers not yet sent a
	// pipeline's reads wait for the caller to take some.
	pipelineAnswerBytesMax = 16 << 20
	// pipelineUnsentBytesMax bounds the answers not yet sent, those of writes
	// included. They come while the shard applies, where nothing can wait: a
	// caller that asks for more without reading it loses its stream, and so
	// does one whose tenant has no room left for them (see unread.Answers).
	pipelineUnsentBytesMax = 128 << 20
	// pipelineMessageBytes is when an answering message is full.
	pipelineMessageBytes = 1 << 20
)

// Pipeline implements KVService. It reads and starts operations on the RPC's
// own goroutine; another sends what is answered, as much as there is at once.
func (h *kvHandler) Pipeline(ctx context.Context, stream *connect.BidiStream[flotillav1.PipelineRequest, flotillav1.PipelineResponse]) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	principal := principalOf(ctx)
	ofTenant := h.Unread.Open(principal.Tenant)
	defer ofTenant.Close()
	answers := newAnswerQueue(ofTenant)
	defer answers.giveUp()
	stall := intercept.NewStall(ctx, h.StallMax)
	defer stall.Close()
	sent := make(chan error, 1)
	go func() {
		err := answers.send(func(message *flotillav1.PipelineResponse) error {
			return stall.Send(func() error { return stream.Send(message) })
		})
		if err != nil {
			cancel(err)
		}
		sent <- err
	}()
	pipeline := h.Exec.NewPipeline(operationTimeout, func(op *flotillav1.Operation, response proto.Message, err error) {
		if !answers.add(h.resultOf(ctx, op, response, err), operationBytes(op)) {
			cancel(fmt.Errorf("%w: its answers are not taken", shards.ErrOutcomeUnknown))
		}
	}, answers.room)
	pipeline.TraceEach()
	if h.APIURL != nil {
		pipeline.Elsewhere(func(namespace, node string) {
			if url := h.APIURL(node); url != "" {
				answers.tell(&flotillav1.NamespaceLeader{Namespace: namespace, ApiUrl: url})
			}
		})
	}
	err := h.receive(ctx, stream, answers, func(ops []*flotillav1.Operation) { pipeline.Start(ctx, ops) })
	pipeline.Wait()
	answers.Close()
	return errors.Join(err, <-sent)
}

// receive starts operations as they come, until the caller closes its side or
// the node begins to stop.
func (h *kvHandler) receive(
	ctx context.Context, stream *connect.BidiStream[flotillav1.PipelineRequest, flotillav1.PipelineResponse],
	answers *answerQueue, start func([]*flotillav1.Operation),
) error {
	return intercept.ReceiveEach(ctx, stream.Receive, func(message *flotillav1.PipelineRequest) error {
		if n := len(message.GetOperations()); n > pipelineOperationsMax {
			return &tenancy.TooLargeError{Limit: "operations of a message", Value: uint64(n), Max: pipelineOperationsMax}
		}
		size := 0
		for _, op := range message.GetOperations() {
			size += operationBytes(op)
		}
		if err := answers.admit(ctx, len(message.GetOperations()), size); err != nil {
			return err
		}
		start(message.GetOperations())
		return nil
	})
}

// overheadBytes is what an operation or an answer takes besides keys and values.
const overheadBytes = 64

// operationBytes is about how many bytes a request takes. It is asked twice for
// each operation, so those that are frequent and simple are not encoded for it.
func operationBytes(op *flotillav1.Operation) int {
	switch o := op.GetOperation().(type) {
	case *flotillav1.Operation_Get:
		return overheadBytes + len(o.Get.GetKey())
	case *flotillav1.Operation_Put:
		return overheadBytes + len(o.Put.GetKey()) + len(o.Put.GetValue())
	case *flotillav1.Operation_Call:
		return overheadBytes + len(o.Call.GetTypeUrl()) + len(o.Call.GetValue())
	default:
		return overheadBytes + proto.Size(op)
	}
}

// resultBytes is about how many bytes an answer takes, and never less.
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
	return overheadBytes + proto.Size(result)
}

// answerQueue gathers a pipeline's answers and bounds what is on its way.
type answerQueue struct {
	*unread.Queue[*flotillav1.OperationResult]
	// ofTenant is the same for all that the tenant's callers leave unread.
	ofTenant *unread.Part

	mu sync.Mutex
	// leaders go with the next answers, at most leadersMax.
	leaders []*flotillav1.NamespaceLeader
}

func newAnswerQueue(ofTenant *unread.Part) *answerQueue {
	return &answerQueue{Queue: unread.NewQueue[*flotillav1.OperationResult](pipelineUnsentBytesMax, ofTenant), ofTenant: ofTenant}
}

// admit waits until there is room for more operations.
func (q *answerQueue) admit(ctx context.Context, operations, bytes int) error {
	err := q.Wait(ctx, func(l unread.Load) bool {
		onWay := l.Begun + l.Unsent
		return onWay == 0 || onWay+operations <= pipelineOperationsMax && l.BegunBytes+l.UnsentBytes+bytes <= pipelineBytesMax
	})
	if err == nil {
		q.Begin(operations, bytes)
	}
	return err
}

// room waits until there is room for one more answer. It refuses one while what is
// unread elsewhere leaves none.
func (q *answerQueue) room(ctx context.Context) error {
	if q.ofTenant.Full() {
		return q.ofTenant.Refused()
	}
	if q.UnsentBytes() < pipelineAnswerBytesMax {
		return nil
	}
	if err := q.Wait(ctx, func(l unread.Load) bool { return l.UnsentBytes < pipelineAnswerBytesMax }); err != nil {
		return fmt.Errorf("wait for the caller to take the answers: %w", ctx.Err())
	}
	return nil
}

// add queues the answer to an operation. requestBytes is the size of its request.
func (q *answerQueue) add(result *flotillav1.OperationResult, requestBytes int) (kept bool) {
	return q.Add(result, resultBytes(result), 1, requestBytes)
}

// leadersMax bounds the leaders that wait to be told. They are told again.
const leadersMax = 256

// tell has the next answers say who leads.
func (q *answerQueue) tell(leader *flotillav1.NamespaceLeader) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.leaders) < leadersMax {
		q.leaders = append(q.leaders, leader)
	}
}

// send sends answers until the queue is closed and empty, or sending fails.
func (q *answerQueue) send(send func(*flotillav1.PipelineResponse) error) error {
	return q.Send(pipelineMessageBytes, func(results []*flotillav1.OperationResult) error {
		return send(&flotillav1.PipelineResponse{Results: results, Leaders: q.takeLeaders()})
	})
}

func (q *answerQueue) takeLeaders() []*flotillav1.NamespaceLeader {
	q.mu.Lock()
	defer q.mu.Unlock()
	leaders := q.leaders
	q.leaders = nil
	return leaders
}

// errOver is why nothing is queued once its pipeline has ended.
var errOver = errors.New("the stream has ended")

// giveUp drops what is not sent, when nothing is added or sent any more.
func (q *answerQueue) giveUp() { q.End(errOver) }
