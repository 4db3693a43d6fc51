package flotilla_test

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// reluctant is a server whose queue always has a message. It responds to each ack, except the last, together with the next receive.
// The client therefore never has two pending acks, which it could merge.
type reluctant struct {
	flotillav1connect.UnimplementedKVServiceHandler
	last int
}

func (r *reluctant) Pipeline(_ context.Context, stream *connect.BidiStream[flotillav1.PipelineRequest, flotillav1.PipelineResponse]) error {
	var held []*flotillav1.OperationResult
	asked, settled := 0, 0
	for {
		message, err := stream.Receive()
		if err != nil {
			return nil //nolint:nilerr // the client closed the stream
		}
		for _, op := range message.GetOperations() {
			request, err := op.GetCall().UnmarshalNew()
			if err != nil {
				return err
			}
			var answer proto.Message
			switch request.(type) {
			case *flotillav1.ReceiveMessagesRequest:
				asked++
				answer = &flotillav1.ReceiveMessagesResponse{Messages: []*flotillav1.Message{{Receipt: "r"}}}
			case *flotillav1.AckMessagesRequest:
				settled++
				answer = &flotillav1.AckMessagesResponse{Results: []*flotillav1.ReceiptResult{{}}}
			default:
				answer = &flotillav1.NackMessagesResponse{Results: []*flotillav1.ReceiptResult{{}}}
			}
			packed, err := anypb.New(answer)
			if err != nil {
				return err
			}
			held = append(held, &flotillav1.OperationResult{Id: op.GetId(), Result: &flotillav1.OperationResult_Call{Call: packed}})
			if asked != settled+1 && settled < r.last {
				continue
			}
			if err := stream.Send(&flotillav1.PipelineResponse{Results: held}); err != nil {
				return err
			}
			held = nil
		}
	}
}

// With a concurrency of one, the next receive overlaps with the previous ack.
func TestNextReceiveOverlapsThePreviousAck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const messages = 5
		mux := http.NewServeMux()
		mux.Handle(flotillav1connect.NewKVServiceHandler(&reluctant{last: messages}))
		client, err := flotilla.New(flotilla.Config{URL: "http://n1", APIKey: "flk_test", HTTPClient: nodes{"n1": &node{handler: mux}}})
		require.NoError(t, err)
		defer client.Close()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		dealt, atOnce := 0, make(chan struct{}, 1)
		require.NoError(t, client.Namespace("default").Queue("q").Consume(ctx, func(context.Context, *flotilla.Message) error {
			select {
			case atOnce <- struct{}{}:
				defer func() { <-atOnce }()
			default:
				t.Error("two handlers ran concurrently")
			}
			if dealt++; dealt == messages {
				stop()
			}
			return nil
		}, &flotilla.ConsumeOptions{Concurrency: 1, OnError: func(_ *flotilla.Message, err error) { t.Errorf("it was not acknowledged: %v", err) }}))
		require.Equal(t, messages, dealt)
	})
}
