package route

import (
	"context"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/trace"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/traces"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// endSpan ends the span of a request or of a part of it, if there is one. It records where that went and which
// revision it made or saw, as watches name the same revision, but nothing that the caller has chosen.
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

// spanOf is the span that another node is to be told of, nil if there is none.
func (r *Router) spanOf(ctx context.Context) trace.Span {
	if r.cfg.Tracing == nil || r.cfg.Remote == nil {
		return nil
	}
	return trace.SpanFromContext(ctx)
}

// asking is ctx for reads that are done together.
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

// leave ends a wait of a stream whose caller wants no answer any more.
func (a *awaiting) leave() {
	if a.cancel() && a.span != nil {
		a.span.SetAttributes(placeOf(a.place.Shard, a.wait.Namespace)...)
		traces.End(a.span, context.Canceled)
	}
}

// TraceEach has each operation traced as a call by itself, for a stream: its own span would last for as long as
// that does. It is to be called before Start.
func (p *Pipeline) TraceEach() { p.traceEach = true }

// trace begins the span of an operation. It returns nil if that is not traced.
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
