// Package traces creates spans for sampled calls. Almost no calls on a busy node are sampled, so the decision
// comes first, and costs only a header lookup and a random number.
package traces

import (
	"context"
	"fmt"
	"net/http"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
)

// ParentKey is the W3C Trace Context header and metadata key.
const ParentKey = "traceparent"

// ParentHeader is ParentKey in canonical form, which http.Header looks up without allocating.
const ParentHeader = "Traceparent"

// Tracer creates spans. A nil Tracer creates none. It is safe for concurrent use.
type Tracer struct {
	provider trace.TracerProvider
	tracer   trace.Tracer
	sampling Sampling
}

// New returns a Tracer. The provider must use the sampler and ID generator of sampling.
func New(provider trace.TracerProvider, sampling Sampling) *Tracer {
	return &Tracer{provider, provider.Tracer("github.com/flotillakv/flotilla/gateway/pipeline/traces"), sampling}
}

// Provider is for libraries that create their own spans for sampled calls.
func (t *Tracer) Provider() trace.TracerProvider { return t.provider }

// Wants reports whether to trace a call with the given parent, which may be "". It is random, so call it only
// once.
func (t *Tracer) Wants(ctx context.Context, parent string) bool {
	switch {
	case t == nil:
		return false
	case parent == "":
		return t.sampling.draw()
	case t.sampling.ParentBased && isUnsampled(parent):
		return false
	default: // the SDK's sampler decides if the parent is valid
		return trace.SpanContextFromContext(within(ctx, parent)).IsValid() || t.sampling.draw()
	}
}

// isUnsampled reports whether a parent's sampled flag is off, without parsing all of it.
func isUnsampled(parent string) bool {
	const flags = len("00-0123456789abcdef0123456789abcdef-0123456789abcdef-")
	if len(parent) < flags+2 {
		return false
	}
	switch parent[flags+1] { // the lowest bit is the sampled flag
	case '0', '2', '4', '6', '8', 'a', 'c', 'e':
		return true
	default:
		return false
	}
}

// within returns ctx with the parent's trace, or with no trace if the parent is invalid.
func within(ctx context.Context, parent string) context.Context {
	return propagation.TraceContext{}.Extract(trace.ContextWithSpanContext(ctx, trace.SpanContext{}), propagation.MapCarrier{ParentKey: parent})
}

// Begin starts a request's span, or returns nil if it is not sampled. parent is the client's trace parent, or "".
func (t *Tracer) Begin(ctx context.Context, parent, name string) (context.Context, trace.Span) {
	if !t.Wants(ctx, parent) {
		return ctx, nil
	}
	return t.tracer.Start(within(ctx, parent), name, trace.WithSpanKind(trace.SpanKindServer))
}

// Part starts a child of the span in ctx. It returns nil if the request is not sampled.
func (t *Tracer) Part(ctx context.Context, name string) (context.Context, trace.Span) {
	if t == nil || !trace.SpanFromContext(ctx).IsRecording() {
		return ctx, nil
	}
	return t.tracer.Start(ctx, name)
}

// End ends a span, which may be nil. It records only an error's reason, because the message may contain
// caller-supplied names. As with RPCs, client errors do not mark the span as failed.
func End(span trace.Span, err error) {
	if span == nil {
		return
	}
	if err != nil {
		reason := apierr.ReasonOf(err).String()
		span.SetAttributes(attribute.String("error.type", reason))
		if apierr.HTTPStatus(err) >= http.StatusInternalServerError {
			span.SetStatus(codes.Error, reason)
		}
	}
	span.End()
}

// Shard returns the span attribute for a shard.
func Shard(id uint64) attribute.KeyValue { return attribute.Int64("flotilla.shard", int64(id)) }

type spansKey struct{}

// WithSpans returns a context for work shared by the spans, which replace that of ctx. Some may be nil.
func WithSpans(ctx context.Context, spans []trace.Span) context.Context {
	return context.WithValue(ctx, spansKey{}, spans)
}

// ParentsOf returns the trace parents of ctx, for sending to another node.
func ParentsOf(ctx context.Context) []string {
	spans, several := ctx.Value(spansKey{}).([]trace.Span)
	if !several {
		spans = []trace.Span{trace.SpanFromContext(ctx)}
	}
	var parents []string
	for _, span := range spans {
		if parent := ParentOf(span); parent != "" {
			parents = append(parents, parent)
		}
	}
	return parents
}

// ParentOf returns a span's trace parent for another node, or "" if it is nil or not recording.
func ParentOf(span trace.Span) string {
	if span == nil || !span.IsRecording() {
		return ""
	}
	of := span.SpanContext()
	return fmt.Sprintf("00-%s-%s-%s", of.TraceID(), of.SpanID(), of.TraceFlags())
}
