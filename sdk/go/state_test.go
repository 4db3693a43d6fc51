package flotilla_test

import (
	"context"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// batching is the fake server oneJob, extended with the Batch RPC. The client calls Batch to probe whether an outage is over.
type batching struct{ *oneJob }

func (batching) Batch(_ context.Context, req *flotillav1.BatchRequest) (*flotillav1.BatchResponse, error) {
	return &flotillav1.BatchResponse{Results: make([]*flotillav1.OperationResult, len(req.GetOperations()))}, nil
}

// The client reports a persistent outage with its cause, and detects recovery automatically.
func TestOutagesAreReported(t *testing.T) {
	t.Parallel()
	suspended := refusing(refused(connect.CodePermissionDenied, flotillav1.Reason_REASON_TENANT_SUSPENDED))
	for name, it := range map[string]struct {
		away     time.Duration
		refusing http.Handler
		consumes bool
		told     string
	}{
		"a consumer with a wrong port":  {away: time.Minute, consumes: true, told: "connection refused"},
		"one call, then none":           {away: time.Minute, told: "connection refused"},
		"a tenant that is suspended":    {away: time.Minute, refusing: suspended, told: "refused"},
		"a half-second outage":          {away: 500 * time.Millisecond, consumes: true},
		"an outage just under a second": {away: 790 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				server, mux := batching{&oneJob{given: true}}, http.NewServeMux()
				mux.Handle(flotillav1connect.NewKVServiceHandler(server))
				mux.Handle(flotillav1connect.NewQueueServiceHandler(server))
				mux.Handle(flotillav1connect.NewWaitServiceHandler(server))
				way := &outage{nodes: nodes{"n1": {handler: mux}}, refusing: it.refusing}
				begun := time.Now()
				way.begin(it.away)
				var mu sync.Mutex
				var told []flotilla.State
				client, err := flotilla.New(flotilla.Config{URL: "http://n1", APIKey: "flk_test", HTTPClient: way, OnStateChange: func(s flotilla.State) {
					mu.Lock()
					defer mu.Unlock()
					told = append(told, s)
				}})
				require.NoError(t, err)
				defer client.Close()
				require.True(t, client.State().Connected)
				ctx, stop := context.WithCancel(t.Context())
				defer stop()
				if it.consumes {
					go func() { _ = client.Namespace("default").Queue("q").Consume(ctx, nil, nil) }()
				} else {
					limited, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
					_, err := client.Namespace("default").KV.Get(limited, "k", nil)
					cancel()
					require.Error(t, err)
				}
				time.Sleep(30 * time.Second) //nolint:forbidigo // this sleeps on synctest's fake clock
				if it.told != "" {
					now := client.State()
					require.False(t, now.Connected)
					require.ErrorContains(t, now.Err, it.told)
					require.WithinDuration(t, begun, now.Since, time.Second)
				}
				time.Sleep(40 * time.Second) //nolint:forbidigo // this sleeps on synctest's fake clock
				now := client.State()
				require.True(t, now.Connected, "%v", now.Err)
				mu.Lock()
				defer mu.Unlock()
				if it.told == "" {
					require.Empty(t, told)
					return
				}
				require.Len(t, told, 2)
				require.False(t, told[0].Connected)
				require.Equal(t, now, told[1])
				require.WithinDuration(t, begun.Add(it.away), now.Since, 6*time.Second)
			})
		})
	}
}

// heldLock is a server whose lock is never released.
type heldLock struct {
	flotillav1connect.UnimplementedLeaseServiceHandler
	flotillav1connect.UnimplementedLockServiceHandler
}

func (heldLock) GrantLease(_ context.Context, req *flotillav1.GrantLeaseRequest) (*flotillav1.GrantLeaseResponse, error) {
	return &flotillav1.GrantLeaseResponse{Id: 1, Ttl: req.GetTtl()}, nil
}

func (heldLock) AwaitLock(ctx context.Context, req *flotillav1.AwaitLockRequest) (*flotillav1.AwaitLockResponse, error) {
	select {
	case <-time.After(req.GetWait().AsDuration()):
	case <-ctx.Done():
	}
	return &flotillav1.AwaitLockResponse{Waiting: true}, nil
}

// A client that is only waiting for a lock detects the end of an outage within ten seconds, even if the lock does not change.
func TestClientWaitingForALockDetectsTheEndOfAnOutage(t *testing.T) {
	t.Parallel()
	for name, waits := range map[string]func(context.Context, *flotilla.Namespace){
		"a watch": func(ctx context.Context, ns *flotilla.Namespace) {
			for _, err := range ns.KV.Watch(ctx, flotilla.AllKeys(), nil) {
				_ = err // the test checks errors with client.State instead
			}
		},
		"an idle consumer": func(ctx context.Context, ns *flotilla.Namespace) { _ = ns.Queue("q").Consume(ctx, nil, nil) },
		"a receiver":       func(ctx context.Context, ns *flotilla.Namespace) { _, _ = ns.Queue("q").Receive(ctx, nil) },
		"a lock waiter": func(ctx context.Context, ns *flotilla.Namespace) {
			_, _ = ns.Locks.Acquire(ctx, "l", &flotilla.AcquireOptions{TTL: time.Hour})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				server, mux := batching{&oneJob{given: true}}, http.NewServeMux()
				mux.Handle(flotillav1connect.NewKVServiceHandler(server))
				mux.Handle(flotillav1connect.NewQueueServiceHandler(server))
				mux.Handle(flotillav1connect.NewWaitServiceHandler(server))
				mux.Handle(flotillav1connect.NewLeaseServiceHandler(heldLock{}))
				mux.Handle(flotillav1connect.NewLockServiceHandler(heldLock{}))
				open := watchPart{answers: []*flotillav1.WatchResponse{created(4)}}
				mux.Handle(flotillav1connect.NewWatchServiceHandler(&watchServer{parts: []watchPart{open, open}, gone: make(chan struct{}, 10)}))
				way := &outage{nodes: nodes{"n1": {handler: mux}}, refusing: refusing(refused(connect.CodePermissionDenied, flotillav1.Reason_REASON_TENANT_SUSPENDED))}
				client, err := flotilla.New(flotilla.Config{URL: "http://n1", APIKey: "flk_test", HTTPClient: way})
				require.NoError(t, err)
				defer client.Close()
				ctx, stop := context.WithCancel(t.Context())
				var waiting sync.WaitGroup
				defer waiting.Wait()
				defer stop()
				waiting.Go(func() { waits(ctx, client.Namespace("default")) })
				time.Sleep(time.Second) //nolint:forbidigo // this sleeps on synctest's fake clock
				way.begin(time.Minute)
				time.Sleep(59 * time.Second) //nolint:forbidigo // this sleeps on synctest's fake clock
				require.ErrorIs(t, client.State().Err, flotilla.ErrTenantSuspended)
				time.Sleep(12 * time.Second) //nolint:forbidigo // this sleeps on synctest's fake clock
				require.NoError(t, client.State().Err)
			})
		})
	}
}
