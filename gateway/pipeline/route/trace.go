package route

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// endSpan ends a span, which may be nil. It records the shard, the namespace ID and the revision, which links the
// span to watch events. It never records caller-supplied data.
func (a *admitted) endSpan(span trace.Span, response proto.Message, err error) {
	if span == nil {
		return
	}
	span.SetAttributes(placeOf(a.route.Shard, a.route.Namespace)...)
	if at, ok := response.(interface{ GetRevision() uint64 }); ok && err == nil {
		span.SetAttributes(attribute.Int64("flotilla.revision", int64(at.GetRevision())))
	}
	traces.Logged(span, a.timing.call, a.timing.sent)
	traces.End(span, err)
}

// spanOf returns the span to propagate to another node, or nil.
func (r *Router) spanOf(ctx context.Context) trace.Span {
	if r.cfg.Tracing == nil || r.cfg.Remote == nil {
		return nil
	}
	return trace.SpanFromContext(ctx)
}

// asking returns the context for a group of reads, with all their spans.
func (p *Pipeline) asking(ctx context.Context, ops []*operation) context.Context {
	if p.exec.router.cfg.Tracing == nil || p.exec.router.cfg.Remote == nil {
		return ctx
	}
	var spans []trace.Span
	for _, op := range ops {
		if op.span != nil {
			spans = append(spans, op.span)
		}
	}
	return traces.WithSpans(ctx, spans)
}

func placeOf(shard shards.ShardID, ns tenancy.NamespaceID) []attribute.KeyValue {
	return []attribute.KeyValue{traces.Shard(uint64(shard)), attribute.Int64("flotilla.namespace", int64(ns))}
}

// TraceEach traces each operation as a separate call, because a stream's span lasts as long as the stream. Call
// it before Start.
func (p *Pipeline) TraceEach() { p.traceEach = true }

// trace starts an operation's span. It returns nil if the operation is not sampled.
func (p *Pipeline) trace(ctx context.Context, source *flotillav1.Operation) trace.Span {
	tracer, parent := p.exec.router.cfg.Tracing, source.GetTraceParent()
	var span trace.Span
	if p.traceEach || parent != "" {
		_, span = tracer.Begin(ctx, parent, "operation")
	} else {
		_, span = tracer.Part(ctx, "operation")
	}
	if span == nil {
		return nil
	}
	message := source.ProtoReflect()
	if field := message.WhichOneof(message.Descriptor().Oneofs().ByName("operation")); field != nil {
		span.SetName(string(field.Name()))
	}
	return span
}
