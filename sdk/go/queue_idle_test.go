package flotilla_test

import (
	"context"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/anypb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// limitedQueue is a fake queue that delivers no messages until the given time, as if it had reached a delivery limit.
type limitedQueue struct {
	flotillav1connect.UnimplementedQueueServiceHandler
	until time.Time
}

func (q limitedQueue) AwaitMessages(ctx context.Context, req *flotillav1.AwaitMessagesRequest) (*flotillav1.AwaitMessagesResponse, error) {
	select {
	case <-time.After(min(req.GetWait().AsDuration(), time.Until(q.until))):
	case <-ctx.Done():
	}
	return &flotillav1.AwaitMessagesResponse{Ready: !time.Now().Before(q.until)}, nil
}

// An idle worker sends its next receive request only after the queue has reported that a message is ready.
func TestIdleWorkersWithoutAStreamDoNotPollForMessages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		queue := limitedQueue{until: time.Now().Add(10 * time.Minute)}
		var tries atomic.Int32
		mux := http.NewServeMux()
		mux.Handle(flotillav1connect.NewQueueServiceHandler(queue))
		mux.Handle(flotillav1connect.NewWaitServiceHandler(flotillav1connect.UnimplementedWaitServiceHandler{}))
		mux.Handle(flotillav1connect.NewKVServiceHandler(&server{answer: func(op *flotillav1.Operation) *flotillav1.OperationResult {
			if op.GetCall() == nil {
				return refusal(connect.CodeInvalidArgument, flotillav1.Reason_REASON_INVALID_FIELD, nil)
			}
			tries.Add(1)
			answer := &flotillav1.ReceiveMessagesResponse{}
			if !time.Now().Before(queue.until) {
				answer.Messages = []*flotillav1.Message{{Receipt: "r"}}
			}
			packed, _ := anypb.New(answer)
			return &flotillav1.OperationResult{Result: &flotillav1.OperationResult_Call{Call: packed}}
		}}))
		client, err := flotilla.New(flotilla.Config{URL: "http://n1", APIKey: "flk_test", HTTPClient: nodes{"n1": &node{handler: mux}}})
		require.NoError(t, err)
		defer client.Close()
		messages, err := client.Namespace("default").Queue("q").Receive(t.Context(), nil)
		require.NoError(t, err)
		require.Len(t, messages, 1)
		require.EqualValues(t, 2, tries.Load())
		require.Zero(t, time.Since(queue.until))
	})
}

// An idle consumer reports that it has recovered from an error, even though it receives no message.
func TestIdleConsumerReportsThatItRecoveredFromAnError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		resumed := time.Now().Add(3 * time.Second)
		mux := http.NewServeMux()
		mux.Handle(flotillav1connect.NewQueueServiceHandler(limitedQueue{until: resumed.Add(time.Hour)}))
		mux.Handle(flotillav1connect.NewWaitServiceHandler(flotillav1connect.UnimplementedWaitServiceHandler{}))
		mux.Handle(flotillav1connect.NewKVServiceHandler(&server{answer: func(*flotillav1.Operation) *flotillav1.OperationResult {
			if time.Now().Before(resumed) {
				return refusal(connect.CodePermissionDenied, flotillav1.Reason_REASON_TENANT_SUSPENDED, nil)
			}
			packed, _ := anypb.New(&flotillav1.ReceiveMessagesResponse{})
			return &flotillav1.OperationResult{Result: &flotillav1.OperationResult_Call{Call: packed}}
		}}))
		states := make(chan flotilla.State, 100)
		client, err := flotilla.New(flotilla.Config{
			URL: "http://n1", APIKey: "flk_test", HTTPClient: nodes{"n1": &node{handler: mux}}, OnStateChange: func(s flotilla.State) { states <- s },
		})
		require.NoError(t, err)
		defer client.Close()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		ended := make(chan error, 1)
		go func() { ended <- client.Namespace("default").Queue("q").Consume(ctx, nil, nil) }()
		require.False(t, (<-states).Connected)
		require.True(t, (<-states).Connected)
		require.Less(t, time.Since(resumed), 15*time.Second)
		stop()
		require.NoError(t, <-ended)
	})
}

// trickle is a fake queue that gains one message for each value on its arrivals channel. If the value is a non-nil error,
// AwaitMessages also returns that error.
type trickle struct {
	flotillav1connect.UnimplementedQueueServiceHandler
	arrivals        chan error
	ready, receives atomic.Int32
}

func (q *trickle) AwaitMessages(ctx context.Context, _ *flotillav1.AwaitMessagesRequest) (*flotillav1.AwaitMessagesResponse, error) {
	select {
	case err := <-q.arrivals:
		q.ready.Add(1)
		return &flotillav1.AwaitMessagesResponse{Ready: true}, err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (q *trickle) respond(op *flotillav1.Operation) *flotillav1.OperationResult {
	packed, _ := anypb.New(&flotillav1.AckMessagesResponse{Results: []*flotillav1.ReceiptResult{{}}})
	if op.GetCall().MessageIs(&flotillav1.ReceiveMessagesRequest{}) {
		q.receives.Add(1)
		packed, _ = anypb.New(&flotillav1.ReceiveMessagesResponse{Messages: slices.Repeat([]*flotillav1.Message{{Receipt: "r"}}, int(q.ready.Swap(0)))})
	}
	return &flotillav1.OperationResult{Result: &flotillav1.OperationResult_Call{Call: packed}}
}

func TestIdleConsumerNeedsOnlyOneReceiveCallForEachNewMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		queue := &trickle{arrivals: make(chan error)}
		mux := http.NewServeMux()
		mux.Handle(flotillav1connect.NewQueueServiceHandler(queue))
		mux.Handle(flotillav1connect.NewWaitServiceHandler(flotillav1connect.UnimplementedWaitServiceHandler{}))
		mux.Handle(flotillav1connect.NewKVServiceHandler(&server{answer: queue.respond}))
		client, err := flotilla.New(flotilla.Config{URL: "http://n1", APIKey: "flk_test", HTTPClient: nodes{"n1": &node{handler: mux}}})
		require.NoError(t, err)
		defer client.Close()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		handled, ended := make(chan struct{}), make(chan error, 1)
		go func() {
			ended <- client.Namespace("default").Queue("q").Consume(ctx, func(context.Context, *flotilla.Message) error {
				handled <- struct{}{}
				return nil
			}, nil)
		}()
		for range 5 {
			queue.arrivals <- nil
			<-handled
			synctest.Wait()
		}
		require.EqualValues(t, 1+5, queue.receives.Load())

		queue.arrivals <- connect.NewError(connect.CodePermissionDenied, nil)
		<-handled // after a failed wait, the consumer sends a receive without waiting again
		stop()
		require.NoError(t, <-ended)
	})
}
