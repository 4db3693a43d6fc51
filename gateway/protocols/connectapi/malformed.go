package connectapi

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/protocols/rest"
)

// Connect decodes a unary request before any interceptor runs, and rejects malformed or oversized messages
// itself. Those errors have no reason, and the code for an oversized message makes clients retry.

// rewriteDecodeErrors converts those errors to the API's format. It buffers the response until releaseResponse sees the
// call or the handler returns.
func rewriteDecodeErrors(next http.Handler, log *slog.Logger) http.Handler {
	unary, writer := procedures(isUnary), connect.NewErrorWriter()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if unary[r.URL.Path] == nil {
			next.ServeHTTP(w, r)
			return
		}
		held := &bufferedResponse{ResponseWriter: w}
		next.ServeHTTP(held, r.WithContext(context.WithValue(r.Context(), heldKey{}, held)))
		if held.released {
			return
		}
		refusal := held.refusal()
		if refusal == nil || apierr.IsInternal(refusal) { // not in the error table
			held.release()
			return
		}
		ctx, id := intercept.WithRequestID(r.Context())
		maps.DeleteFunc(w.Header(), func(name string, _ []string) bool {
			return name != "Vary" && !strings.HasPrefix(name, "Access-Control-")
		})
		w.Header().Set(intercept.RequestIDHeader, id)
		if err := writer.Write(w, r, apierr.ToConnect(refusal, id)); err != nil {
			log.DebugContext(ctx, "failed to write the response", "path", r.URL.Path, "request_id", id, "err", err)
		}
	})
}

type heldKey struct{}

// releaseResponse is the first interceptor. The request was decoded, so the response needs no rewriting.
func releaseResponse(next connect.UnaryFunc) connect.UnaryFunc {
	return func(ctx context.Context, req connect.AnyRequest) (connect.AnyResponse, error) {
		if held, ok := ctx.Value(heldKey{}).(*bufferedResponse); ok {
			held.release()
		}
		return next(ctx, req)
	}
}

// bufferedResponse buffers a response until it is released.
type bufferedResponse struct {
	http.ResponseWriter
	released bool
	status   int // 0 if none was written
	body     bytes.Buffer
}

// Unwrap supports http.ResponseController.
func (h *bufferedResponse) Unwrap() http.ResponseWriter { return h.ResponseWriter }

// WriteHeader implements http.ResponseWriter.
func (h *bufferedResponse) WriteHeader(status int) {
	if h.released {
		h.ResponseWriter.WriteHeader(status)
		return
	}
	h.status = status
}

// Write implements http.ResponseWriter. Only the library's own errors are buffered.
func (h *bufferedResponse) Write(b []byte) (int, error) {
	if h.released {
		return h.ResponseWriter.Write(b)
	}
	return h.body.Write(b)
}

// Flush implements http.Flusher.
func (h *bufferedResponse) Flush() {
	if h.released {
		_ = http.NewResponseController(h.ResponseWriter).Flush() // fails only if the client disconnected
	}
}

// release writes the buffered data and stops buffering.
func (h *bufferedResponse) release() {
	if h.released {
		return
	}
	h.released = true
	if h.status != 0 {
		h.ResponseWriter.WriteHeader(h.status)
	}
	if h.body.Len() > 0 {
		_, _ = h.ResponseWriter.Write(h.body.Bytes())
	}
}

// refusal returns the error in the buffered Connect or gRPC response, or nil.
func (h *bufferedResponse) refusal() error {
	header := h.Header()
	for _, prefix := range []string{"", http.TrailerPrefix} {
		if code, err := strconv.ParseUint(header.Get(prefix+"Grpc-Status"), 10, 32); err == nil && code != 0 {
			message := header.Get(prefix + "Grpc-Message")
			if decoded, err := url.PathUnescape(message); err == nil {
				message = decoded
			}
			return connect.NewError(connect.Code(code), errors.New(message))
		}
	}
	var body struct {
		Code    connect.Code `json:"code"`
		Message string       `json:"message"`
	}
	if h.status >= http.StatusBadRequest && json.Unmarshal(h.body.Bytes(), &body) == nil && body.Code != 0 {
		return connect.NewError(body.Code, errors.New(body.Message))
	}
	return nil
}

// CheckQuery rejects a GET call with a malformed query. The query contains the request, and the library would run
// whatever part it can decode.
func CheckQuery(next http.Handler) http.Handler {
	errors := connect.NewErrorWriter()
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet && r.URL.RawQuery != "" {
			if _, err := rest.QueryOf(r); err != nil {
				_, id := intercept.WithRequestID(r.Context())
				w.Header().Set(intercept.RequestIDHeader, id)
				_ = errors.Write(w, r, apierr.ToConnect(err, id)) // fails only if the client disconnected
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}
