package flotilla

import (
	"context"
	"net/http"

	"connectrpc.com/connect"
)

// traceParentHeader is the W3C Trace Context header.
const traceParentHeader = "traceparent"

// parent returns the traceparent value for ctx, or "". Unsampled traces are included, because the server would
// otherwise start its own trace.
func (t *Tracing) parent(ctx context.Context) string {
	if t == nil || t.Inject == nil {
		return ""
	}
	carried := make(map[string]string)
	t.Inject(ctx, carried)
	return carried[traceParentHeader]
}

// passTrace is a connect.Interceptor for clients.
type passTrace struct{ tracing *Tracing }

func (t passTrace) put(ctx context.Context, header http.Header) {
	if parent := t.tracing.parent(ctx); parent != "" {
		header.Set(traceParentHeader, parent)
	}
}

// WrapUnary implements connect.Interceptor.
func (t passTrace) WrapUnary(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		t.put(ctx, req.Header())
		return next(ctx, req)
	}
}

// WrapStreamingClient implements connect.Interceptor.
func (t passTrace) WrapStreamingClient(next connect.StreamingClientFunc) connect.StreamingClientFunc {
	return func(ctx context.Context, spec connect.Spec) connect.StreamingClientConn {
		conn := next(ctx, spec)
		t.put(ctx, conn.RequestHeader())
		return conn
	}
}

// WrapStreamingHandler implements connect.Interceptor; this is a client.
func (passTrace) WrapStreamingHandler(next connect.StreamingHandlerFunc) connect.StreamingHandlerFunc {
	return next
}
