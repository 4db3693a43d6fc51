package etcd_test

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"google.golang.org/grpc"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	"github.com/flotillakv/flotilla/gateway/protocols/etcd"
	"github.com/flotillakv/flotilla/placement/catalog/masterkeys"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/auth"
)

// stubEngine completes puts immediately, and supports nothing else.
type stubEngine struct {
	shards.None
	key tenants.APIKey
}

var errStub = errors.New("not in the stub")

func (*stubEngine) Submit(_ shards.ShardID, call *shards.Call) error {
	call.Done(machine.Result{Response: &flotillav1.PutResponse{Revision: 9}})
	return nil
}

func (*stubEngine) QueryBatch(context.Context, shards.ShardID, *shards.QueryBatch) error {
	return errStub
}

func (*stubEngine) Await(id shards.ShardID, w *shards.Wait) error { return shards.None{}.Await(id, w) }

func (*stubEngine) Watches(context.Context, shards.ShardID, time.Duration) (*watch.Hub, error) {
	return nil, errStub
}

func (*stubEngine) Presentable(shards.ShardID) bool { return true }

func (*stubEngine) HasReplica(shards.ShardID) bool { return true }

func (*stubEngine) Leader(shards.ShardID) (node string, term uint64) { return "", 1 }

func (*stubEngine) Route(context.Context, tenancy.TenantID, string) (namespaces.Route, error) {
	return namespaces.Route{Namespace: 1, Shard: 2, Epoch: 1}, nil
}

func (*stubEngine) Forget(tenancy.TenantID, string, namespaces.Route) {}

func (*stubEngine) Note(context.Context, tenancy.TenantRef, string, string) error { return nil }

func (e *stubEngine) APIKey(context.Context, string) (*tenants.APIKey, error) { return &e.key, nil }

func (*stubEngine) Tenant(context.Context, tenancy.TenantID) (*tenants.Tenant, error) {
	return &tenants.Tenant{ID: "tenant", State: tenants.Active, Limits: tenancy.Limits{}.WithDefaults()}, nil
}

func (*stubEngine) TokenKey(context.Context, string) (*masterkeys.TokenKey, error) {
	return nil, tenancy.ErrUnauthenticated
}

func (*stubEngine) Issuers(context.Context, tenancy.TenantID) (*tenants.Issuers, error) {
	return &tenants.Issuers{}, nil
}

func (*stubEngine) ShardStatus(shards.ShardID) (shards.ReplicaStatus, bool) {
	return shards.ReplicaStatus{}, true
}
func (*stubEngine) ReadOnly() bool { return false }

// echo is a bare gRPC service that responds to puts.
type echo struct{ pb.UnimplementedKVServer }

func (echo) Put(context.Context, *pb.PutRequest) (*pb.PutResponse, error) {
	return &pb.PutResponse{Header: &pb.ResponseHeader{ClusterId: 1 << 60, MemberId: 1 << 60, Revision: 9, RaftTerm: 1}}, nil
}

// BenchmarkPut measures authenticated puts over loopback in three setups: the etcd port with a no-op engine, the same with 1%
// tracing, and a bare grpc-go server. The difference is the port's overhead. All figures include the same client cost.
//
// On two cores of a Xeon that also did other work, three runs each of 20,000
// puts:
//
//	           port                        bare
//	alone      74-91 us, 168 allocations   77-93 us, 158 allocations
//	64 callers 45-59 us, 160 allocations   43-63 us, 144 allocations
func BenchmarkPut(b *testing.B) {
	key, token, err := auth.GenerateAPIKey(rand.Reader)
	require.NoError(b, err)
	hash := key.Hash()
	engine := &stubEngine{key: tenants.APIKey{ID: key.ID(), Tenant: "tenant", SecretHash: hash[:], Permissions: tenancy.FullAccess()}}
	newPort := func(tracing *traces.Tracer) *etcd.Server {
		port := etcd.New(etcd.Config{TempDir: b.TempDir(), Tracing: tracing},
			route.NewExecutor(route.NewRouter(route.RouterConfig{Local: engine, Tracing: tracing}), engine, nil), engine,
			intercept.NewAuthenticator(intercept.AuthConfig{
				Records: engine, Guard: intercept.NewLoginLimiter(time.Now, prometheus.NewRegistry()), Now: time.Now,
			}),
			prometheus.NewRegistry(), slog.New(slog.DiscardHandler))
		b.Cleanup(func() { port.Stop(context.WithoutCancel(b.Context())) })
		return port
	}
	sampling := traces.ParseSampling("parentbased_traceidratio", "0.01")
	b.Setenv("OTEL_TRACES_SAMPLER", "parentbased_traceidratio")
	b.Setenv("OTEL_TRACES_SAMPLER_ARG", "0.01")
	provider := sdktrace.NewTracerProvider(sdktrace.WithIDGenerator(sampling), sdktrace.WithBatcher(tracetest.NewNoopExporter()))
	port, traced := newPort(nil), newPort(traces.New(provider, sampling))
	bare := grpc.NewServer()
	pb.RegisterKVServer(bare, echo{})
	defer bare.Stop()
	for _, server := range []struct {
		name  string
		serve func(net.Listener) error
	}{{"port", port.Serve}, {"traced", traced.Serve}, {"bare", bare.Serve}} {
		listener, err := new(net.ListenConfig).Listen(b.Context(), "tcp", "127.0.0.1:0")
		require.NoError(b, err)
		go func() { _ = server.serve(listener) }()
		client := pb.NewKVClient(dial(b, listener.Addr().String()))
		ctx := as(b.Context(), token)
		request := &pb.PutRequest{Key: []byte("key"), Value: make([]byte, 256)}
		_, err = client.Put(ctx, request)
		require.NoError(b, err)
		b.Run(server.name+"/alone", func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				if _, err := client.Put(ctx, request); err != nil {
					b.Fatal(err)
				}
			}
		})
		b.Run(server.name+"/callers=64", func(b *testing.B) {
			b.ReportAllocs()
			b.SetParallelism(32)
			b.RunParallel(func(p *testing.PB) {
				for p.Next() {
					if _, err := client.Put(ctx, request); err != nil {
						b.Error(err)
						return
					}
				}
			})
		})
	}
}
