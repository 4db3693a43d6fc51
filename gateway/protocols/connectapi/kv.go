package connectapi

import (
	"context"
	"sync/atomic"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/proto/wire"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// batchResponseBytesMax is the total response size at which a batch stops reading.
const batchResponseBytesMax = 16 << 20

// kvHandler serves flotilla.v1.KVService.
type kvHandler struct {
	flotillav1connect.UnimplementedKVServiceHandler // serveRequests serves the rest
	*API
}

// Get implements KVService.
func (h *kvHandler) Get(ctx context.Context, req *flotillav1.GetRequest) (*flotillav1.GetResponse, error) {
	return route.Do[*flotillav1.GetResponse](ctx, h.Exec, req)
}

// Put implements KVService.
func (h *kvHandler) Put(ctx context.Context, req *flotillav1.PutRequest) (*flotillav1.PutResponse, error) {
	return route.Do[*flotillav1.PutResponse](ctx, h.Exec, req)
}

// RangeStream implements KVService.
func (h *kvHandler) RangeStream(ctx context.Context, req *flotillav1.RangeStreamRequest, stream *connect.ServerStream[flotillav1.RangeStreamResponse]) error {
	keys := req.GetRange()
	if keys == nil {
		return &mvcc.InvalidError{Field: "range", Message: "must be set"}
	}
	stall := intercept.NewStall(ctx, h.StallMax)
	defer stall.Close()
	hold := intercept.HoldOf(ctx)
	return h.Exec.RangeStream(ctx, keys, func(part *flotillav1.RangeResponse) error {
		if err := h.Authenticator.StillValid(ctx); err != nil {
			return err
		}
		message := &flotillav1.RangeStreamResponse{Range: part}
		return sendHeld(hold, stall, message, func() error { return stream.Send(message) })
	})
}

// Batch implements KVService.
func (h *kvHandler) Batch(ctx context.Context, req *flotillav1.BatchRequest) (*flotillav1.BatchResponse, error) {
	if len(req.GetOperations()) == 0 {
		if h.Catalog.Unreachable() { // clients must not move to a node that is cut off
			return &flotillav1.BatchResponse{}, nil
		}
		return &flotillav1.BatchResponse{Location: &flotillav1.NodeLocation{Region: h.Region}}, nil
	}
	principal := principalOf(ctx)
	if err := principal.Limits.CheckBatch(len(req.GetOperations())); err != nil {
		return nil, err
	}
	place := make(map[*flotillav1.Operation]int, len(req.GetOperations()))
	for i, op := range req.GetOperations() {
		place[op] = i
	}
	// Each operation writes its own element, so results needs no lock.
	results := make([]*flotillav1.OperationResult, len(place))
	budget := &batchBudget{hold: intercept.HoldOf(ctx)}
	pipeline := h.Exec.NewPipeline(operationTimeout, func(op *flotillav1.Operation, response proto.Message, err error) {
		result := h.resultOf(ctx, op, response, err)
		if err == nil {
			if err = budget.take(op, resultBytes(result)); err != nil {
				intercept.CountRejection(ctx, err)
				result = h.resultOf(ctx, op, nil, err)
			}
		}
		results[place[op]] = result
	}, func(context.Context) error { return budget.check(0) })
	pipeline.Start(ctx, req.GetOperations())
	pipeline.Wait()
	return &flotillav1.BatchResponse{Results: results}, nil
}

// batchBudget limits the responses of one batch, which stay in memory until it completes.
type batchBudget struct {
	hold *unread.Hold
	used atomic.Int64
}

// check fails if more bytes would exceed the limit.
func (r *batchBudget) check(more int) error {
	if bytes := r.used.Load() + int64(more); bytes > batchResponseBytesMax {
		return &mvcc.TooLargeError{Limit: "batch_answer_bytes_max", Value: uint64(bytes), Max: batchResponseBytesMax}
	}
	return nil
}

// take reserves memory for a response. Concurrent reads can exceed the limit, and so can writes that return
// previous values. Such writes have already been applied.
func (r *batchBudget) take(op *flotillav1.Operation, bytes int) error {
	if bytes <= 2*overheadBytes { // a plain acknowledgment is always delivered
		return nil
	}
	err := r.check(bytes)
	if err == nil {
		err = r.hold.Add(bytes)
	}
	switch {
	case err == nil:
		r.used.Add(int64(bytes))
	case !route.Reads(op):
		err = intercept.ErrResponseDropped
	}
	return err
}

// resultOf converts the outcome of an operation to its API form.
func (h *kvHandler) resultOf(ctx context.Context, op *flotillav1.Operation, response proto.Message, err error) *flotillav1.OperationResult {
	result := &flotillav1.OperationResult{Id: op.GetId()}
	var called *anypb.Any
	if err == nil && op.GetCall() != nil {
		called, err = wire.Pack(response)
	}
	if err != nil {
		result.Result = &flotillav1.OperationResult_Error{Error: intercept.OperationError(ctx, err)}
		return result
	}
	if called != nil {
		result.Result = &flotillav1.OperationResult_Call{Call: called}
		return result
	}
	switch r := response.(type) { // avoids reflection for the most frequent types
	case *flotillav1.GetResponse:
		result.Result = &flotillav1.OperationResult_Get{Get: r}
	case *flotillav1.PutResponse:
		result.Result = &flotillav1.OperationResult_Put{Put: r}
	default:
		mvcc.Choose(result, response)
	}
	return result
}
