package connectapi

import (
	"context"

	"connectrpc.com/connect"
	"connectrpc.com/otelconnect"
	"go.opentelemetry.io/otel/propagation"

	"github.com/flotillakv/flotilla/gateway/traces"
)

// traceCalls creates spans for calls, as children of the client's span if it sends one.
func traceCalls(tracer *traces.Tracer) []connect.Interceptor {
	if tracer == nil {
		return nil
	}
	spans, err := otelconnect.NewInterceptor(otelconnect.WithTracerProvider(tracer.Provider()), otelconnect.WithPropagator(propagation.TraceContext{}),
		otelconnect.WithTrustRemote(), otelconnect.WithoutMetrics())
	if err != nil {
		return nil // only the setup of metrics can fail, and they are disabled
	}
	return []connect.Interceptor{wanted{spans, tracer}}
}

// wanted runs an interceptor only for sampled calls.
type wanted struct {
	connect.Interceptor
	tracer *traces.Tracer
}

// WrapUnary implements connect.Interceptor.
func (w wanted) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	traced := w.Interceptor.WrapUnary(next)
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		if w.tracer.Wants(ctx, req.Header().Get(traces.ParentHeader)) {
			return traced(ctx, req)
		}
		return next(ctx, req)
	}
}

// WrapStreamingHandler implements connect.Interceptor.
func (w wanted) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	traced := w.Interceptor.WrapStreamingHandler(next)
	return func(ctx context.Context, conn connect.StreamingHandlerConn) error {
		if w.tracer.Wants(ctx, conn.RequestHeader().Get(traces.ParentHeader)) {
			return traced(ctx, conn)
		}
		return next(ctx, conn)
	}
}
