package intercept

import (
	"cmp"
	"net/http"
	"strings"

	"connectrpc.com/connect"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/flotillakv/flotilla/gateway/pipeline/traces"
)

// Spans follow OpenTelemetry's semantic conventions for RPC and HTTP servers. The instrumentation libraries for Connect and
// gRPC are not used, because they record error messages, which can contain tenants' keys and names.

// The values of Call.RPCSystem.
const (
	SystemConnect = "connectrpc"
	SystemGRPC    = "grpc"
)

// describeRequest names the span of a sampled call.
func (c *Call) describeRequest(span trace.Span) {
	if c.http == nil {
		name := strings.TrimPrefix(c.Procedure, "/")
		span.SetName(name)
		span.SetAttributes(attribute.String("rpc.system.name", c.RPCSystem), attribute.String("rpc.method", name))
		return
	}

	r := c.http.request
	method, pattern := "_OTHER", c.http.route(r.URL.EscapedPath())
	switch r.Method { // a caller can send any text as the method
	case http.MethodGet, http.MethodHead, http.MethodPut, http.MethodPost, http.MethodDelete:
		method = r.Method
		span.SetName(strings.TrimSpace(method + " " + pattern))
	}
	if span.SetAttributes(attribute.String("http.request.method", method)); pattern != "" {
		span.SetAttributes(attribute.String("http.route", pattern))
	}
}

// describeOutcome records the result of a sampled call. Only the server's own errors mark the span as failed.
func (c *Call) describeOutcome(span trace.Span, code connect.Code) {
	if c.http != nil {
		status := cmp.Or(c.http.status, http.StatusOK)
		span.SetAttributes(attribute.Int("http.response.status_code", status))
		if status >= http.StatusInternalServerError {
			span.SetStatus(codes.Error, "")
		}
		return
	}

	status := strings.ToUpper(codeName(code))
	if code == connect.CodeCanceled && c.RPCSystem == SystemGRPC {
		status = "CANCELLED" // gRPC spells it differently
	}
	if span.SetAttributes(attribute.String("rpc.response.status_code", status)); code != 0 {
		span.SetAttributes(attribute.String("error.type", status))
	}
	switch code {
	case connect.CodeUnknown, connect.CodeDeadlineExceeded, connect.CodeUnimplemented, connect.CodeInternal, connect.CodeUnavailable, connect.CodeDataLoss:
		span.SetStatus(codes.Error, "")
	default:
	}
}

// traceAs prepares the span of a call that the Connect library serves.
func (c *connectCall) traceAs(protocol string) {
	c.TraceParent, c.RPCSystem = c.header.Get(traces.ParentHeader), SystemGRPC
	if protocol == connect.ProtocolConnect {
		c.RPCSystem = SystemConnect
	}
}
