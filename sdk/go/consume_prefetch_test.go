package flotilla_test

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const backlogRoundTrip = 10 * time.Millisecond

// backlog is a fake queue that never runs out of messages.
type backlog struct {
	mayPrefetch bool

	mu                                   sync.Mutex
	receives, delivered, acked, returned int
	prefetchMax                          uint32
}

func (b *backlog) respond(op *flotillav1.Operation) *flotillav1.OperationResult {
	request, err := op.GetCall().UnmarshalNew()
	if err != nil {
		return refusal(connect.CodeInvalidArgument, flotillav1.Reason_REASON_INVALID_FIELD, nil)
	}
	if _, ok := request.(*flotillav1.ReceiveMessagesRequest); ok {
		<-time.After(backlogRoundTrip)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	var response proto.Message
	switch req := request.(type) {
	case *flotillav1.ReceiveMessagesRequest:
		received := &flotillav1.ReceiveMessagesResponse{MayPrefetch: b.mayPrefetch}
		for range req.GetLimit() + req.GetPrefetch() {
			b.delivered++
			received.Messages = append(received.Messages, &flotillav1.Message{Id: uint64(b.delivered), Receipt: fmt.Sprint(b.delivered)})
		}
		b.receives, b.prefetchMax, response = b.receives+1, max(b.prefetchMax, req.GetPrefetch()), received
	case *flotillav1.AckMessagesRequest:
		b.acked += len(req.GetReceipts())
		response = &flotillav1.AckMessagesResponse{Results: accepted(req.GetReceipts())}
	case *flotillav1.NackMessagesRequest:
		if req.GetUntried() {
			b.returned += len(req.GetReceipts())
		}
		response = &flotillav1.NackMessagesResponse{Results: accepted(req.GetReceipts())}
	}
	packed, _ := anypb.New(response)
	return &flotillav1.OperationResult{Result: &flotillav1.OperationResult_Call{Call: packed}}
}

func accepted(receipts []string) (results []*flotillav1.ReceiptResult) {
	for range receipts {
		results = append(results, &flotillav1.ReceiptResult{})
	}
	return results
}

// held returns the number of messages that are neither acknowledged nor returned without counting an attempt.
func (b *backlog) held() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.delivered - b.acked - b.returned
}

// consume handles messages one at a time, and stops during the handler of the last one.
func (b *backlog) consume(t *testing.T, messages int, handle func(nth int)) {
	t.Helper()
	mux := http.NewServeMux()
	mux.Handle(flotillav1connect.NewKVServiceHandler(&server{answer: b.respond}))
	client, err := flotilla.New(flotilla.Config{URL: "http://n1", APIKey: "flk_test", HTTPClient: nodes{"n1": &node{handler: mux}}})
	require.NoError(t, err)
	defer client.Close()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	handled, last := 0, uint64(0)
	require.NoError(t, client.Namespace("default").Queue("q").Consume(ctx, func(_ context.Context, m *flotilla.Message) error {
		if m.ID <= last {
			t.Errorf("message %d started after message %d", m.ID, last)
		}
		handled, last = handled+1, m.ID
		if handle(handled); handled == messages {
			stop()
		}
		return nil
	}, &flotilla.ConsumeOptions{Concurrency: 1, Visibility: time.Hour}))
	require.Equal(t, messages, b.acked)
	require.Zero(t, b.held(), "stopping returns the prefetched messages")
}

func TestConsumerPrefetchesOneRoundTripOfWork(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		mayPrefetch bool
		handler     time.Duration
		prefetchMax uint32
	}{
		"instant handlers":      {true, 0, 99},
		"quick handlers":        {true, backlogRoundTrip / 5, 5},
		"slow handlers":         {true, backlogRoundTrip, 0},
		"a queue with an order": {false, 0, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				queue := &backlog{mayPrefetch: c.mayPrefetch}
				queue.consume(t, 500, func(int) { <-time.After(c.handler) })
				require.InDelta(t, c.prefetchMax, queue.prefetchMax, float64(min(c.prefetchMax, 1)))
			})
		})
	}
}

func TestPrefetchedMessagesAreReturnedWhenAHandlerIsSlow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		queue := &backlog{mayPrefetch: true}
		queue.consume(t, 300, func(nth int) {
			if nth == 150 {
				<-time.After(50 * time.Millisecond)
				require.Greater(t, queue.held(), 10)
				<-time.After(100 * time.Millisecond)
				require.Equal(t, 1, queue.held())
			}
		})
	})
}
