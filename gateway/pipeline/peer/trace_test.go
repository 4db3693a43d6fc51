package peer_test

import (
	"context"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	"github.com/flotillakv/flotilla/shards"
)

// TestTracesSpanNodes forwards traced and untraced calls from a node without replicas. Only the traced calls must create
// spans on the serving node, as children of the caller's span.
func TestTracesSpanNodes(t *testing.T) {
	t.Parallel()
	spans := tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
	c := newTracedCluster(t, traces.New(provider, traces.ParseSampling("", "")))
	edge := c.join(&node{id: "edge"})
	token := lineUp(c.ctx(), t, edge.router, 1)
	ask := func(ctx context.Context, key string) {
		_, err := put(ctx, edge.router, key, "")
		require.NoError(t, err)
		_, err = read(ctx, edge.router, key, shards.Linearizable)
		require.NoError(t, err)
		require.NoError(t, await(ctx, edge.router, token))
	}
	ask(c.ctx(), "a")
	require.Empty(t, spans.Ended(), "untraced calls create no spans")

	ctx, caller := provider.Tracer("test").Start(c.ctx(), "caller")
	ask(ctx, "b")
	var names []string
	for _, span := range spans.Ended() {
		require.Equal(t, caller.SpanContext().SpanID(), span.Parent().SpanID())
		require.Equal(t, caller.SpanContext().TraceID(), span.SpanContext().TraceID())
		require.Equal(t, trace.SpanKindServer, span.SpanKind())
		names = append(names, span.Name())
		if span.Name() != "propose" || span.Status().Code == codes.Error {
			continue
		}
		require.Len(t, span.Events(), 3)
		last := span.StartTime()
		for i, name := range []string{"in a log entry", "committed", "applied"} {
			event := span.Events()[i]
			require.Equal(t, name, event.Name)
			require.False(t, event.Time.Before(last))
			last = event.Time
		}
		require.False(t, last.After(span.EndTime()))
	}
	require.Equal(t, []string{"propose", "read", "wait"}, slices.Compact(names), "a span may repeat if its call was retried on another leader")
}
