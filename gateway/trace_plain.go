package gateway

import (
	"cmp"
	"net/http"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"

	"github.com/flotillakv/flotilla/gateway/rest"
	"github.com/flotillakv/flotilla/gateway/traces"
)

// tracePlain has spans made of requests of plain HTTP, in the words that OpenTelemetry has for them. They say no
// path, which has keys in it, and no parameter, but which kind of path it was.
func tracePlain(next http.Handler, tracer *traces.Tracer) http.Handler {
	if tracer == nil {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, span := tracer.Begin(r.Context(), r.Header.Get(parentHeader), "HTTP")
		if span == nil {
			next.ServeHTTP(w, r)
			return
		}
		defer span.End()
		method, route := methodOf(r), rest.Route(r.URL.EscapedPath())
		if method != "" {
			span.SetName(strings.TrimSpace(method + " " + route))
		}
		span.SetAttributes(attribute.String("http.request.method", cmp.Or(method, "_OTHER")))
		if route != "" {
			span.SetAttributes(attribute.String("http.route", route))
		}
		answer := &statusWriter{ResponseWriter: w}
		next.ServeHTTP(answer, r.WithContext(ctx))
		status := cmp.Or(answer.status, http.StatusOK)
		span.SetAttributes(attribute.Int("http.response.status_code", status))
		if status >= http.StatusInternalServerError {
			span.SetStatus(codes.Error, "")
		}
	})
}

// methodOf is the method of a request, "" if it is one that nothing here takes: callers may write what they like.
func methodOf(r *http.Request) string {
	switch r.Method {
	case http.MethodGet, http.MethodHead, http.MethodPut, http.MethodPost, http.MethodDelete:
		return r.Method
	default:
		return ""
	}
}

// statusWriter notes the status of an answer.
type statusWriter struct {
	http.ResponseWriter
	status int
}

// WriteHeader implements http.ResponseWriter.
func (w *statusWriter) WriteHeader(status int) {
	if w.status == 0 && status >= http.StatusOK { // those below come before the answer
		w.status = status
	}
	w.ResponseWriter.WriteHeader(status)
}

// Unwrap is for http.ResponseController.
func (w *statusWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
