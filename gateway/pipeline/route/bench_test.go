package route_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// promptHost is a fake host that completes every command and query immediately.
type promptHost struct{ fakeHost }

func (*promptHost) Submit(_ shards.ShardID, call *shards.Call) error {
	call.Done(machine.Result{Response: &flotillav1.PutResponse{}})
	return nil
}

func (*promptHost) QueryBatch(_ context.Context, _ shards.ShardID, b *shards.QueryBatch) error {
	for i := range b.Queries {
		b.Answer(i, &flotillav1.GetResponse{}, nil)
	}
	return nil
}

// measuredKV returns an executor with metrics enabled, as on a real node.
func measuredKV() *route.Executor {
	reg := prometheus.NewRegistry()
	return route.NewExecutor(route.NewRouter(route.RouterConfig{
		Local: &promptHost{}, Metrics: route.NewMetrics(reg), Slow: shards.NewSlowLog(time.Second, slog.New(slog.DiscardHandler), reg),
	}), fakeCatalog{}, nil)
}

// BenchmarkPipeline measures the gateway's cost per operation, with 64 operations per message.
func BenchmarkPipeline(b *testing.B) {
	const size = 64
	for name, operation := range map[string]func(uint64, string) *flotillav1.Operation{"put": put, "get": get} {
		b.Run(name, func(b *testing.B) {
			ctx := asTenant(b.Context(), tenancy.FullAccess())
			room := make(chan struct{}, 64*size) // limits the operations in flight
			p := measuredKV().NewPipeline(time.Second, func(*flotillav1.Operation, proto.Message, error) { <-room },
				func(context.Context) error { return nil })
			b.ReportAllocs()
			for i := 0; i < b.N; i += size {
				message := make([]*flotillav1.Operation, size)
				for j := range message {
					message[j] = operation(uint64(j), string(rune('a'+j)))
					room <- struct{}{}
				}
				p.Start(ctx, message)
			}
			p.Wait()
		})
	}
}

// BenchmarkDo measures the gateway's cost for a single call.
func BenchmarkDo(b *testing.B) {
	ctx, kv := asTenant(b.Context(), tenancy.FullAccess()), measuredKV()
	b.ReportAllocs()
	for range b.N {
		if _, err := route.Do[*flotillav1.PutResponse](ctx, kv, &flotillav1.PutRequest{Key: []byte("key"), Value: []byte("value")}); err != nil {
			b.Fatal(err)
		}
	}
}
