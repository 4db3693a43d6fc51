// Package traces makes the spans of what is traced. What is not costs a look at who called and a drawn number:
// that is decided before any other work for a trace, as nearly all calls of a busy node are of this kind.
package traces

import (
	"context"
	"fmt"
	"net/http"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/flotillakv/flotilla/gateway/apierr"
)

// ParentKey is the header, and the key of metadata, by which callers say their trace: that of W3C Trace
// Context.
const ParentKey = "traceparent"

// ParentHeader is ParentKey in canonical form, which http.Header looks up without allocating.
const ParentHeader = "Traceparent"

// A Tracer makes the spans of what is to be traced. A nil one makes none. Safe for concurrent use.
type Tracer struct {
	provider trace.TracerProvider
	tracer   trace.Tracer
	sampling Sampling
}

// New makes a tracer. The provider's own sampler must be that of the sampling, and its ids too.
func New(provider trace.TracerProvider, sampling Sampling) *Tracer {
	return &Tracer{provider, provider.Tracer("github.com/flotillakv/flotilla/gateway/traces"), sampling}
}

// Provider is for libraries that make spans by themselves, of what is wanted.
func (t *Tracer) Provider() trace.TracerProvider { return t.provider }

// Wants reports whether a call is to be traced whose caller has said this parent, "" for none. It is to be asked
// once for each call: it draws.
func (t *Tracer) Wants(ctx context.Context, parent string) bool {
	switch {
	case t == nil:
		return false
	case parent == "":
		return t.sampling.draw()
	case t.sampling.ParentBased && isUnsampled(parent):
		return false
	default: // the sampler of the SDK decides, unless it is none
		return trace.SpanContextFromContext(within(ctx, parent)).IsValid() || t.sampling.draw()
	}
}

// isUnsampled tells of a parent whether it says that nobody records the trace, without reading all of it.
func isUnsampled(parent string) bool {
	const flags = len("00-0123456789abcdef0123456789abcdef-0123456789abcdef-")
	if len(parent) < flags+2 {
		return false
	}
	switch parent[flags+1] { // its lowest bit says it
	case '0', '2', '4', '6', '8', 'a', 'c', 'e':
		return true
	default:
		return false
	}
}

// within is ctx as a part of the trace that a parent says, and of none if that is invalid.
func within(ctx context.Context, parent string) context.Context {
	return propagation.TraceContext{}.Extract(trace.ContextWithSpanContext(ctx, trace.SpanContext{}), propagation.MapCarrier{ParentKey: parent})
}

// Begin begins the span of a request. parent is what its caller has sent as the parent, "" for none. Begin returns nil if
// the request is not to be traced.
func (t *Tracer) Begin(ctx context.Context, parent, name string) (context.Context, trace.Span) {
	if !t.Wants(ctx, parent) {
		return ctx, nil
	}
	return t.tracer.Start(within(ctx, parent), name, trace.WithSpanKind(trace.SpanKindServer))
}

// Part begins the span of a part of the request that ctx belongs to. It returns nil if that is not traced.
func (t *Tracer) Part(ctx context.Context, name string) (context.Context, trace.Span) {
	if t == nil || !trace.SpanFromContext(ctx).IsRecording() {
		return ctx, nil
	}
	return t.tracer.Start(ctx, name)
}

// End ends a span, if it is not nil. Of an error it records only the API's reason, as the message may contain names that
// a caller chose. As with RPCs, a span whose request was refused has not failed.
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

// Shard says where a part of a request went.
func Shard(id uint64) attribute.KeyValue { return attribute.Int64("flotilla.shard", int64(id)) }

type spansKey struct{}

// WithSpans returns a context for what is done for all of these spans at once, and not for that of ctx. Some may
// be nil.
func WithSpans(ctx context.Context, spans []trace.Span) context.Context {
	return context.WithValue(ctx, spansKey{}, spans)
}

// ParentsOf is how another node is told of the spans that ctx is for.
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

// ParentOf is how another node is told of a span, "" if it is nil or nobody records it.
func ParentOf(span trace.Span) string {
	if span == nil || !span.IsRecording() {
		return ""
	}
	of := span.SpanContext()
	return fmt.Sprintf("00-%s-%s-%s", of.TraceID(), of.SpanID(), of.TraceFlags())
}
