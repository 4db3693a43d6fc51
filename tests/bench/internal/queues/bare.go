package queues

import (
	"context"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
	"github.com/flotillakv/flotilla/tests/process"
)

// bareQueue makes one HTTP request per call, without request IDs or retries.
type bareQueue struct {
	client flotillav1connect.QueueServiceClient
	name   string
}

// OnBareHTTP returns a queue that calls QueueService without the SDK.
func OnBareHTTP(info harness.DevInfo, name string) Queue {
	return bareQueue{flotillav1connect.NewQueueServiceClient(keepingConnections(), info.APIURL, connect.WithInterceptors(process.Bearer(info.APIKey))), name}
}

func (q bareQueue) send(ctx context.Context, body []byte) error {
	_, err := q.client.SendMessages(ctx, &flotillav1.SendMessagesRequest{Queue: q.name, Messages: []*flotillav1.NewMessage{{Body: body}}})
	return err
}

func (q bareQueue) consume(ctx context.Context, atATime int, handle func()) error {
	for {
		got, err := q.client.ReceiveMessages(ctx, &flotillav1.ReceiveMessagesRequest{Queue: q.name, Limit: uint32(atATime), Wait: durationpb.New(time.Second)})
		ack := &flotillav1.AckMessagesRequest{Queue: q.name}
		for _, m := range got.GetMessages() {
			handle()
			ack.Receipts = append(ack.Receipts, m.GetReceipt())
		}
		if len(ack.GetReceipts()) > 0 {
			_, err = q.client.AckMessages(context.WithoutCancel(ctx), ack)
		}
		select {
		case <-ctx.Done():
			return nil
		default:
			if err != nil {
				return err
			}
		}
	}
}
