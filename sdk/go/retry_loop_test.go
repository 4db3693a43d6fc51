package flotilla_test

import (
	"context"
	"errors"
	"iter"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/v1/flotillav1connect"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// refused builds an error in the server's format.
func refused(code connect.Code, reason flotillav1.Reason) error {
	err := connect.NewError(code, errors.New("refused"))
	detail, _ := connect.NewErrorDetail(&flotillav1.ErrorInfo{Reason: reason})
	err.AddDetail(detail)
	return err
}

// refuser is a server that rejects every call.
type refuser struct{ err error }

func (r refuser) WrapUnary(connect.UnaryFunc) connect.UnaryFunc {
	return func(context.Context, connect.AnyRequest) (connect.AnyResponse, error) { return nil, r.err }
}

func (r refuser) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return next
}

func (r refuser) WrapStreamingHandler(connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return func(context.Context, connect.StreamingHandlerConn) error { return r.err }
}

func refusing(err error) http.Handler {
	options, mux := connect.WithInterceptors(refuser{err}), http.NewServeMux()
	mux.Handle(flotillav1connect.NewKVServiceHandler(flotillav1connect.UnimplementedKVServiceHandler{}, options))
	mux.Handle(flotillav1connect.NewWatchServiceHandler(flotillav1connect.UnimplementedWatchServiceHandler{}, options))
	mux.Handle(flotillav1connect.NewWaitServiceHandler(flotillav1connect.UnimplementedWaitServiceHandler{}, options))
	mux.Handle(flotillav1connect.NewLeaseServiceHandler(flotillav1connect.UnimplementedLeaseServiceHandler{}, options))
	mux.Handle(flotillav1connect.NewLockServiceHandler(flotillav1connect.UnimplementedLockServiceHandler{}, options))
	mux.Handle(flotillav1connect.NewElectionServiceHandler(flotillav1connect.UnimplementedElectionServiceHandler{}, options))
	mux.Handle(flotillav1connect.NewQueueServiceHandler(flotillav1connect.UnimplementedQueueServiceHandler{}, options))
	mux.Handle(flotillav1connect.NewRegistryServiceHandler(flotillav1connect.UnimplementedRegistryServiceHandler{}, options))
	mux.Handle(flotillav1connect.NewConfigServiceHandler(flotillav1connect.UnimplementedConfigServiceHandler{}, options))
	mux.Handle(flotillav1connect.NewWorkGroupServiceHandler(flotillav1connect.UnimplementedWorkGroupServiceHandler{}, options))
	return mux
}

// moody is a transport to the example node that can temporarily reject everything.
type moody struct {
	*cutter
	refuses atomic.Bool
	asked   atomic.Int32 // the number of rejected calls
	handler http.Handler // if nil, connections are refused
}

func newMoody(err error) *moody { return &moody{cutter: newCutter(), handler: refusing(err)} }

func (m *moody) Do(r *http.Request) (*http.Response, error) {
	if !m.refuses.Load() {
		return m.cutter.Do(r)
	}
	m.asked.Add(1)
	if m.handler == nil {
		return (&awayUntil{back: time.Now().Add(time.Hour)}).Do(r)
	}
	return nodes{r.URL.Host: {handler: m.handler}}.Do(r)
}

// begin starts rejecting calls, including on open connections.
func (m *moody) begin() {
	m.refuses.Store(true)
	m.cut()
}

// Long-running operations survive a tenant suspension and catch up afterward.
func TestLongRunningCallsSurviveATenantSuspension(t *testing.T) {
	t.Parallel()
	admin := wholeNamespace("refusals")
	way := newMoody(refused(connect.CodePermissionDenied, flotillav1.Reason_REASON_TENANT_SUSPENDED))
	client, err := flotilla.New(flotilla.Config{URL: exampleNode.URL, APIKey: exampleNode.APIKey, HTTPClient: way})
	require.NoError(t, err)
	defer client.Close()
	ns, ctx := client.Namespace("refusals"), t.Context()

	_, err = admin.Configs.Publish(ctx, "limits", []byte(`1`), nil)
	require.NoError(t, err)
	limits, err := flotilla.Watch[int](ctx, ns.Configs, "limits", nil)
	require.NoError(t, err)
	defer limits.Close()
	registration, err := ns.Registry.Register(ctx, flotilla.Instance{Service: "a", ID: "1", Address: "10.0.0.1"}, nil)
	require.NoError(t, err)
	services := ns.Registry.Cache()
	defer services.Close()
	instances, err := services.Instances(ctx, "a")
	require.NoError(t, err)
	require.Len(t, instances, 1)
	lock, err := admin.Locks.Acquire(ctx, "l", nil)
	require.NoError(t, err)
	var all sync.WaitGroup
	defer all.Wait()
	ready := make(chan string, 10)
	waits := func(what string, do func(context.Context) error) {
		all.Go(func() {
			if err := do(ctx); err != nil {
				t.Errorf("%s: %v", what, err)
			}
		})
	}
	waits("a lock", func(ctx context.Context) error {
		_, err := ns.Locks.Acquire(ctx, "l", nil)
		return err
	})
	waitFor(t, admin, "l", 1)
	waits("keys", func(ctx context.Context) error {
		for batch, err := range ns.KV.WatchBatches(ctx, flotilla.OneKey("k"), nil) {
			if err != nil || len(batch.Events) > 0 {
				return err
			}
			ready <- "keys"
		}
		return nil
	})
	waits("a leader", func(ctx context.Context) error {
		for leader, err := range ns.Elections.Observe(ctx, "e") {
			if err != nil || leader.Token > 0 {
				return err
			}
			ready <- "leader"
		}
		return nil
	})
	waits("messages", func(ctx context.Context) error {
		ctx, stop := context.WithCancel(ctx)
		defer stop()
		return ns.Queue("q").Consume(ctx, func(_ context.Context, m *flotilla.Message) error {
			if string(m.Body) == "first" {
				ready <- "messages"
			} else {
				stop()
			}
			return nil
		}, &flotilla.ConsumeOptions{OnError: func(*flotilla.Message, error) {}})
	})
	_, err = admin.Queue("q").Send(ctx, []byte("first"), nil)
	require.NoError(t, err)
	for range 3 {
		<-ready
	}

	way.begin()
	_, err = admin.Leases.Revoke(ctx, instances[0].Lease)
	require.NoError(t, err)
	_, err = admin.Configs.Publish(ctx, "limits", []byte(`2`), nil)
	require.NoError(t, err)
	_, err = admin.Registry.Register(ctx, flotilla.Instance{Service: "a", ID: "2", Address: "10.0.0.2"}, nil)
	require.NoError(t, err)
	_, err = admin.KV.Put(ctx, "k", nil, nil)
	require.NoError(t, err)
	_, err = admin.Elections.Campaign(ctx, "e", nil, nil)
	require.NoError(t, err)
	_, err = admin.Queue("q").Send(ctx, []byte("second"), nil)
	require.NoError(t, err)
	require.NoError(t, lock.Release(ctx))
	require.Eventually(t, func() bool { return way.asked.Load() > 30 }, time.Minute, time.Millisecond)
	_, err = ns.KV.Get(ctx, "k", nil)
	require.ErrorIs(t, err, flotilla.ErrTenantSuspended, "a single call fails immediately")
	require.Equal(t, 1, limits.Value(), "the last known value is still served")
	instances, err = services.Instances(ctx, "a")
	require.NoError(t, err)
	require.Len(t, instances, 1)
	require.Eventually(t, func() bool { return !client.State().Connected }, time.Minute, time.Millisecond)
	require.ErrorIs(t, client.State().Err, flotilla.ErrTenantSuspended)
	way.refuses.Store(false)

	awaitInstances(t, admin.Registry, "a", func(i []flotilla.Instance) bool { return len(i) == 2 })
	require.NoError(t, registration.Err())
	require.Eventually(t, func() bool {
		instances, err := services.Instances(ctx, "a")
		return err == nil && len(instances) == 2 && limits.Value() == 2 && client.State().Connected
	}, time.Minute, time.Millisecond)
}

// A watch with an unknown credential fails after several minutes of retries. A watch with an invalid name fails immediately.
func TestWatchWithAnUnknownCredentialEventuallyFails(t *testing.T) {
	t.Parallel()
	for name, it := range map[string]struct {
		reason  flotillav1.Reason
		minutes float64
	}{
		"unknown": {flotillav1.Reason_REASON_UNAUTHENTICATED, 5}, "invalid": {flotillav1.Reason_REASON_INVALID_FIELD, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				node := &watchServer{parts: []watchPart{{answers: []*flotillav1.WatchResponse{created(4), ended(it.reason, nil)}}}}
				for range 1000 {
					node.parts = append(node.parts, watchPart{err: refused(connect.CodeUnauthenticated, it.reason)})
				}
				_, handler := flotillav1connect.NewWatchServiceHandler(node)
				client, err := flotilla.New(flotilla.Config{URL: "http://n1", APIKey: "flk_test", HTTPClient: nodes{"n1": {handler: handler}}})
				require.NoError(t, err)
				defer client.Close()
				begun := time.Now()
				shown, err := show(t.Context(), client, nil, 0)
				require.Equal(t, []string{"@4"}, shown)
				var told *flotilla.Error
				require.ErrorAs(t, err, &told)
				require.Equal(t, it.reason, told.Reason)
				require.InDelta(t, it.minutes, time.Since(begun).Minutes(), 0.2)
				require.Less(t, node.played, 60, "retries back off")
			})
		})
	}
}

// When the context of a blocking call ends, the call returns the context's error. The error of the last attempt must not hide it.
func TestBlockingCallsReturnTheContextError(t *testing.T) {
	t.Parallel()
	for name, wait := range map[string]func(context.Context, *flotilla.Namespace) error{
		"a lock": func(ctx context.Context, ns *flotilla.Namespace) error {
			_, err := ns.Locks.Acquire(ctx, "a", nil)
			return err
		},
		"a registration": func(ctx context.Context, ns *flotilla.Namespace) error {
			_, err := ns.Registry.Register(ctx, flotilla.Instance{Service: "a", Address: "10.0.0.1"}, &flotilla.RegisterOptions{Wait: true})
			return err
		},
		"a leader": func(ctx context.Context, ns *flotilla.Namespace) error {
			return lastError(ns.Elections.Observe(ctx, "a"))
		},
		"a service": func(ctx context.Context, ns *flotilla.Namespace) error { return lastError(ns.Registry.Watch(ctx, "a")) },
		"a document": func(ctx context.Context, ns *flotilla.Namespace) error {
			return lastError(ns.Configs.Observe(ctx, []string{"a"}, nil))
		},
	} {
		for _, want := range []error{context.DeadlineExceeded, context.Canceled, flotilla.ErrClosed} {
			t.Run(name+"/"+want.Error(), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					suspended := refusing(refused(connect.CodePermissionDenied, flotillav1.Reason_REASON_TENANT_SUSPENDED))
					client, err := flotilla.New(flotilla.Config{URL: "http://a", APIKey: "flk_test", HTTPClient: nodes{"a": {handler: suspended}}})
					require.NoError(t, err)
					defer client.Close()
					ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
					defer cancel()
					end := map[error]func(){context.DeadlineExceeded: func() {}, context.Canceled: cancel, flotilla.ErrClosed: func() { _ = client.Close() }}
					time.AfterFunc(30*time.Second, end[want])
					require.ErrorIs(t, wait(ctx, client.Namespace("a")), want)
				})
			})
		}
	}
}

func lastError[T any](all iter.Seq2[T, error]) (last error) {
	for _, err := range all {
		last = err
	}
	return last
}
