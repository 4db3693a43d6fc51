package flotilla_test

import (
	"context"
	"io"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// oneJob is a server whose queue has one message.
type oneJob struct {
	flotillav1connect.UnimplementedKVServiceHandler
	flotillav1connect.UnimplementedQueueServiceHandler
	flotillav1connect.UnimplementedWaitServiceHandler
	visibility time.Duration

	mu              sync.Mutex
	given           bool
	acked, returned int
}

func (j *oneJob) GetQueue(context.Context, *flotillav1.GetQueueRequest) (*flotillav1.GetQueueResponse, error) {
	return &flotillav1.GetQueueResponse{Queue: &flotillav1.Queue{Settings: &flotillav1.QueueSettings{Visibility: durationpb.New(j.visibility)}}}, nil
}

func (j *oneJob) AwaitMessages(ctx context.Context, req *flotillav1.AwaitMessagesRequest) (*flotillav1.AwaitMessagesResponse, error) {
	select {
	case <-time.After(req.GetWait().AsDuration()):
	case <-ctx.Done():
	}
	return &flotillav1.AwaitMessagesResponse{}, nil
}

func (j *oneJob) answer(request proto.Message) proto.Message {
	j.mu.Lock()
	defer j.mu.Unlock()
	switch request := request.(type) {
	case *flotillav1.NackMessagesRequest:
		j.returned++
		return &flotillav1.NackMessagesResponse{Results: []*flotillav1.ReceiptResult{{}}}
	case *flotillav1.ReceiveMessagesRequest:
		if j.given {
			return &flotillav1.ReceiveMessagesResponse{}
		}
		j.given = true
		return &flotillav1.ReceiveMessagesResponse{Messages: []*flotillav1.Message{{Receipt: "r"}}}
	case *flotillav1.AckMessagesRequest:
		j.acked++
		return &flotillav1.AckMessagesResponse{Results: []*flotillav1.ReceiptResult{{}}}
	case *flotillav1.AcquireLockRequest:
		return &flotillav1.AcquireLockResponse{Token: 1, Waiting: true}
	case *flotillav1.ExtendMessagesRequest:
		return &flotillav1.ExtendMessagesResponse{Results: []*flotillav1.ReceiptResult{{}}}
	default:
		return request
	}
}

func (j *oneJob) Pipeline(_ context.Context, stream *connect.BidiStream[flotillav1.PipelineRequest, flotillav1.PipelineResponse]) error {
	for {
		message, err := stream.Receive()
		if err != nil {
			return nil //nolint:nilerr // the client closed the stream
		}
		response := &flotillav1.PipelineResponse{}
		for _, op := range message.GetOperations() {
			result := &flotillav1.OperationResult{Id: op.GetId()}
			if op.GetCall() != nil {
				request, err := op.GetCall().UnmarshalNew()
				if err != nil {
					return err
				}
				packed, err := anypb.New(j.answer(request))
				if err != nil {
					return err
				}
				result.Result = &flotillav1.OperationResult_Call{Call: packed}
			}
			response.Results = append(response.Results, result)
		}
		if err := stream.Send(response); err != nil {
			return err
		}
	}
}

// outage is a transport that temporarily refuses connections or rejects all calls.
type outage struct {
	nodes
	mu       sync.Mutex
	until    time.Time
	refusing http.Handler // if nil, connections are refused
	open     map[int]context.CancelFunc
	last     int
}

func (o *outage) begin(d time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.until = time.Now().Add(d)
	for _, cut := range o.open {
		cut()
	}
}

func (o *outage) Do(req *http.Request) (*http.Response, error) {
	o.mu.Lock()
	away := time.Now().Before(o.until)
	ctx, cancel := context.WithCancel(req.Context())
	if o.open == nil {
		o.open = make(map[int]context.CancelFunc)
	}
	o.last++
	o.open[o.last] = cancel
	o.mu.Unlock()
	switch {
	case !away:
		response, err := o.nodes.Do(req.WithContext(ctx))
		if err != nil && req.Context().Err() == nil {
			err = io.ErrUnexpectedEOF
		}
		return response, err
	case o.refusing != nil:
		return nodes{req.URL.Host: {handler: o.refusing}}.Do(req)
	default:
		return (&awayUntil{back: time.Now().Add(time.Hour)}).Do(req)
	}
}

// A consumer sends a handler's ack or nack once an outage is over. During the outage, the handler can keep running for the
// queue's full visibility timeout.
func TestAcksAndNacksAreSentAfterAnOutage(t *testing.T) {
	t.Parallel()
	suspended := refusing(refused(connect.CodePermissionDenied, flotillav1.Reason_REASON_TENANT_SUSPENDED))
	for name, it := range map[string]struct {
		visibility, away, works time.Duration
		refusing                http.Handler
		fails                   error
		lost                    bool
	}{
		"done while the server is away":           {away: 28 * time.Second, works: 4 * time.Second},
		"done while the tenant is suspended":      {away: 28 * time.Second, works: 4 * time.Second, refusing: suspended},
		"failed while the server is away":         {away: 28 * time.Second, works: 4 * time.Second, fails: context.Canceled},
		"runs within a long visibility timeout":   {visibility: 10 * time.Minute, away: 9 * time.Minute, works: 9*time.Minute + time.Second},
		"keeps running after a short outage":      {away: 25 * time.Second, works: time.Minute},
		"ends when the queue's time is over":      {away: time.Hour, works: time.Minute, lost: true},
		"ends when the longer time is over":       {visibility: 2 * time.Minute, away: time.Hour, works: time.Hour, lost: true},
		"suspended beyond the visibility timeout": {away: time.Hour, works: time.Minute, refusing: suspended, lost: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				server, mux := &oneJob{visibility: it.visibility}, http.NewServeMux()
				mux.Handle(flotillav1connect.NewKVServiceHandler(server))
				mux.Handle(flotillav1connect.NewQueueServiceHandler(server))
				mux.Handle(flotillav1connect.NewWaitServiceHandler(server))
				way := &outage{nodes: nodes{"n1": {handler: mux}}, refusing: it.refusing}
				client, err := flotilla.New(flotilla.Config{URL: "http://n1", APIKey: "flk_test", HTTPClient: way})
				require.NoError(t, err)
				defer client.Close()
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				lasted := time.Duration(0)
				require.NoError(t, client.Namespace("default").Queue("q").Consume(ctx, func(ctx context.Context, _ *flotilla.Message) error {
					defer stop()
					time.Sleep(time.Second) //nolint:forbidigo // this sleeps on synctest's fake clock
					begun := time.Now()
					way.begin(it.away)
					select {
					case <-time.After(it.works):
					case <-ctx.Done():
						lasted = time.Since(begun) + time.Second
						return ctx.Err()
					}
					return it.fails
				}, nil))
				switch {
				case it.lost:
					require.InDelta(t, max(30*time.Second, it.visibility).Seconds(), lasted.Seconds(), 1)
					require.Zero(t, server.acked)
				case it.fails != nil:
					require.Equal(t, []int{0, 1}, []int{server.acked, server.returned})
				default:
					require.Zero(t, lasted, "the handler must not be canceled")
					require.Equal(t, []int{1, 0}, []int{server.acked, server.returned})
				}
			})
		})
	}
}

// Visibility timeouts are paused while the cluster is down, so an ack is still valid after a long outage. A consumer that is
// stopping does not wait for the outage to end.
func TestAckIsSentAfterALongOutage(t *testing.T) {
	t.Parallel()
	for name, it := range map[string]struct {
		away, stops, returns time.Duration
		fails                error
		want                 []int // the expected numbers of acks and nacks
	}{
		"done":                        {away: time.Minute, stops: 2 * time.Minute, returns: 2 * time.Minute, want: []int{1, 0}},
		"done, and away for minutes":  {away: 8 * time.Minute, stops: 9 * time.Minute, returns: 9 * time.Minute, want: []int{1, 0}},
		"failed":                      {away: time.Minute, stops: 2 * time.Minute, returns: 2 * time.Minute, fails: io.EOF, want: []int{0, 1}},
		"stopped, and soon back":      {away: 90 * time.Second, stops: time.Minute, returns: 95 * time.Second, want: []int{1, 0}},
		"stopped, and away for hours": {away: time.Hour, stops: time.Minute, returns: 100 * time.Second, want: []int{0, 0}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				server, mux := &oneJob{}, http.NewServeMux()
				mux.Handle(flotillav1connect.NewKVServiceHandler(server))
				mux.Handle(flotillav1connect.NewQueueServiceHandler(server))
				mux.Handle(flotillav1connect.NewWaitServiceHandler(server))
				way := &outage{nodes: nodes{"n1": {handler: mux}}}
				client, err := flotilla.New(flotilla.Config{URL: "http://n1", APIKey: "flk_test", HTTPClient: way})
				require.NoError(t, err)
				defer client.Close()
				ctx, stop := context.WithTimeout(t.Context(), it.stops)
				defer stop()
				begun, failed := time.Now(), []error(nil)
				require.NoError(t, client.Namespace("default").Queue("q").Consume(ctx, func(context.Context, *flotilla.Message) error {
					way.begin(it.away)
					time.Sleep(time.Second) //nolint:forbidigo // advances the fake clock, so that the connections close
					return it.fails
				}, &flotilla.ConsumeOptions{OnError: func(_ *flotilla.Message, err error) { failed = append(failed, err) }}))
				require.InDelta(t, it.returns.Seconds(), time.Since(begun).Seconds(), 6)
				require.Equal(t, it.want, []int{server.acked, server.returned})
				switch {
				case it.fails != nil:
					require.Equal(t, []error{it.fails}, failed)
				case it.want[0] == 0:
					require.Len(t, failed, 1)
					require.ErrorContains(t, failed[0], "may be redelivered")
				default:
					require.Empty(t, failed)
				}
			})
		})
	}
}
