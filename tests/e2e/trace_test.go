package e2e

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	collectorv1 "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// toldSpan is a span that a node has exported.
type toldSpan struct {
	trace, id, parent, name string
	node                    string // service.instance.id
	all                     string // the whole span as text
}

// collector receives the spans that nodes export.
type collector struct {
	url   string
	spans chan toldSpan
	seen  []toldSpan
}

func newCollector(t *testing.T) *collector {
	t.Helper()
	c := &collector{spans: make(chan toldSpan, 10_000)}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		request := &collectorv1.ExportTraceServiceRequest{}
		if err != nil || r.URL.Path != "/v1/traces" || proto.Unmarshal(body, request) != nil {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		for _, of := range request.GetResourceSpans() {
			node := ""
			for _, a := range of.GetResource().GetAttributes() {
				if a.GetKey() == "service.instance.id" {
					node = a.GetValue().GetStringValue()
				}
			}
			for _, scope := range of.GetScopeSpans() {
				for _, s := range scope.GetSpans() {
					c.spans <- toldSpan{
						trace: hex.EncodeToString(s.GetTraceId()), id: hex.EncodeToString(s.GetSpanId()), parent: hex.EncodeToString(s.GetParentSpanId()),
						name: s.GetName(), node: node, all: s.String(),
					}
				}
			}
		}
	}))
	t.Cleanup(server.Close)
	c.url = server.URL
	return c
}

// The home method returns a process.Home (an environment for running flotilla) whose processes export their spans to the collector.
func (c *collector) home(t *testing.T, env ...string) *process.Home {
	t.Helper()
	return process.NewHome(t).With(append(env, "OTEL_EXPORTER_OTLP_ENDPOINT="+c.url, "OTEL_BSP_SCHEDULE_DELAY=50")...)
}

// find waits for the first span that satisfies the want function, including spans that were already received.
func (c *collector) find(t *testing.T, what string, want func(toldSpan) bool) toldSpan {
	t.Helper()
	deadline := time.After(time.Minute)
	for i := 0; ; i++ {
		if i == len(c.seen) {
			select {
			case one := <-c.spans:
				c.seen = append(c.seen, one)
			case <-deadline:
				require.Fail(t, "a span is missing", "%s of %v", what, c.seen)
			}
		}
		if want(c.seen[i]) {
			return c.seen[i]
		}
	}
}

// The caller function creates a random span context that simulates a client's span. It returns the span context, and a context.Context
// that carries it.
func caller(ctx context.Context, flags trace.TraceFlags) (context.Context, trace.SpanContext) {
	var id trace.TraceID
	var span trace.SpanID
	_, _ = rand.Read(id[:])
	_, _ = rand.Read(span[:])
	of := trace.NewSpanContext(trace.SpanContextConfig{TraceID: id, SpanID: span, TraceFlags: flags})
	return trace.ContextWithSpanContext(ctx, of), of
}

func traceParent(of trace.SpanContext) string {
	return fmt.Sprintf("00-%s-%s-%s", of.TraceID(), of.SpanID(), of.TraceFlags())
}

func tracedClient(t *testing.T, url, key string) *flotilla.Namespace {
	t.Helper()
	client, err := flotilla.New(flotilla.Config{URL: url, APIKey: key, Tracing: &flotilla.Tracing{
		Inject: func(ctx context.Context, attributes map[string]string) {
			propagation.TraceContext{}.Inject(ctx, propagation.MapCarrier(attributes))
		},
	}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, client.Close()) })
	return client.Namespace("default")
}

// TestTraces checks that calls over every protocol add timing spans to the caller's trace, and that spans contain no user data.
func TestTraces(t *testing.T) {
	t.Parallel()
	c := newCollector(t)
	node := c.home(t).Dev(t, t.TempDir())
	ns := tracedClient(t, node.Info.APIURL, node.Info.APIKey)
	conn, err := grpc.NewClient(strings.TrimPrefix(node.Info.EtcdURL, "http://"), grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	defer func() { require.NoError(t, conn.Close()) }()
	plain, etcd := curlOf(node), curl{base: node.Info.EtcdURL}

	ctx, unsampled := caller(t.Context(), 0)
	_, err = ns.KV.Put(ctx, "hidden-key", []byte("hidden-value"), nil)
	require.NoError(t, err)
	plain.put(t, "/v1/kv/hidden-key", "hidden-value", "traceparent", traceParent(unsampled)).ok(t)
	for _, call := range []struct {
		name, part string // the names of the span and its child
		do         func(ctx context.Context, parent string)
	}{
		{"put", "", func(ctx context.Context, _ string) {
			_, err := ns.KV.Put(ctx, "hidden-key", []byte("hidden-value"), nil)
			require.NoError(t, err)
		}},
		{"flotilla.v1.ConfigService/PublishConfig", "propose", func(ctx context.Context, _ string) {
			_, err := ns.Configs.Publish(ctx, "hidden-name", []byte("1"), nil)
			require.NoError(t, err)
		}},
		{"wait", "", func(ctx context.Context, _ string) {
			for leader, err := range ns.Elections.Observe(ctx, "hidden-name") {
				require.NoError(t, err)
				if leader.Token != 0 {
					break
				}
				_, err := ns.Elections.Campaign(t.Context(), "hidden-name", []byte("hidden-value"), nil)
				require.NoError(t, err)
			}
		}},
		{"etcdserverpb.KV/Range", "read", func(_ context.Context, parent string) {
			_, err := etcdserverpb.NewKVClient(conn).Range(metadata.AppendToOutgoingContext(t.Context(), "traceparent", parent), &etcdserverpb.RangeRequest{Key: []byte("hidden-key")})
			require.NoError(t, err)
		}},
		{"etcdserverpb.KV/Put", "propose", func(_ context.Context, parent string) {
			etcd.do(t, http.MethodPost, "/v3/kv/put", `{"key":"aGlkZGVu"}`, "traceparent", parent).ok(t)
		}},
		{"PUT /v1/kv/{key}", "propose", func(_ context.Context, parent string) {
			plain.put(t, "/v1/kv/hidden-key", "hidden-value", "traceparent", parent).ok(t)
		}},
		{"GET /v1/ns/{namespace}/kv", "read", func(_ context.Context, parent string) {
			plain.get(t, "/v1/ns/default/kv?prefix=hidden-key", "traceparent", parent).ok(t)
		}},
		{"POST /v1/queues/{queue}/messages", "propose", func(_ context.Context, parent string) {
			plain.do(t, http.MethodPost, "/v1/queues/hidden-queue/messages", "hidden-value", "traceparent", parent).ok(t)
		}},
		{"HTTP", "", func(_ context.Context, parent string) {
			plain.do(t, "HIDDEN", "/v1/kv/hidden-key", "", "traceparent", parent)
		}},
	} {
		ctx, of := caller(t.Context(), trace.FlagsSampled)
		call.do(ctx, traceParent(of))
		span := c.find(t, call.name, func(s toldSpan) bool { return s.name == call.name && s.trace == of.TraceID().String() })
		require.Equal(t, of.SpanID().String(), span.parent, call.name)
		if call.part != "" {
			c.find(t, call.part+" below "+call.name, func(s toldSpan) bool { return s.name == call.part && s.parent == span.id })
		}
	}

	ctx, of := caller(t.Context(), trace.FlagsSampled)
	_, err = ns.Configs.Publish(ctx, strings.Repeat("hidden", 1000), []byte("1"), nil)
	require.Error(t, err)
	failed := c.find(t, "a failed call", func(s toldSpan) bool { return s.parent == of.SpanID().String() })
	for _, text := range []string{"rpc.system.name", "rpc.method", "rpc.response.status_code", "error.type", "INVALID_ARGUMENT"} {
		require.Contains(t, failed.all, text)
	}

	for _, span := range c.seen {
		require.NotContains(t, strings.ToLower(span.all), "hidden")
		require.NotContains(t, span.all, node.Info.APIKey)
		require.NotEqual(t, unsampled.TraceID().String(), span.trace, "an unsampled call must export no span")
		require.False(t, span.parent == "" && (span.name == "put" || strings.HasPrefix(span.name, "PUT")), "an unsampled call must not start a new trace")
	}
	other := process.NewHome(t).With("OTEL_TRACES_EXPORTER=zipkin").Dev(t, t.TempDir())
	require.Contains(t, other.Output(), `must be otlp or none`)
	without := process.NewHome(t).With("OTEL_EXPORTER_OTLP_ENDPOINT=127.0.0.1:4318").Dev(t, t.TempDir())
	require.Contains(t, without.Output(), `must begin with http:// or https://`)
}

// TestTracesPropagateAcrossNodes checks that traces propagate to the node that hosts the shard.
func TestTracesPropagateAcrossNodes(t *testing.T) {
	t.Parallel()
	c := newCollector(t)
	cluster := process.StartCluster(t, process.ClusterConfig{})
	cluster.Home = c.home(t)
	cluster.Add(t)
	cluster.Add(t, "--roles", "gateway")
	url := cluster.APIURLs(1)[0]
	ns := tracedClient(t, url, cluster.Info.APIKey)
	for _, call := range []struct {
		name, part string
		do         func(ctx context.Context, parent string) error
	}{
		{"PUT /v1/kv/{key}", "propose", func(_ context.Context, parent string) error {
			curl{base: url, key: cluster.Info.APIKey}.put(t, "/v1/kv/k", "v", "traceparent", parent).ok(t)
			return nil
		}},
		{"put", "propose", func(ctx context.Context, _ string) error {
			_, err := ns.KV.Put(ctx, "k", []byte("v"), nil)
			return err
		}},
		{"get", "read", func(ctx context.Context, _ string) error {
			_, err := ns.KV.Get(ctx, "k", nil)
			return err
		}},
	} {
		ctx, of := caller(t.Context(), trace.FlagsSampled)
		require.NoError(t, call.do(ctx, traceParent(of)))
		called := c.find(t, call.name, func(s toldSpan) bool { return s.name == call.name && s.parent == of.SpanID().String() })
		there := c.find(t, call.part+" elsewhere", func(s toldSpan) bool {
			return s.name == call.part && s.trace == of.TraceID().String() && s.node != called.node
		})
		asking := c.find(t, "the one that asked", func(s toldSpan) bool { return s.id == there.parent })
		require.Equal(t, called.node, asking.node)
	}
}
