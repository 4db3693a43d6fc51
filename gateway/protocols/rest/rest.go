// Package rest serves the plain HTTP API, which gives curl and browsers access to keys, queues, locks, configuration,
// schedules, rate limits, services and metrics without an SDK.
//
// The table*.go files list every path with its methods, parameters and responses. They drive routing (endpoint.go),
// the rejection of unknown parameters, and gateway/protocols/openapi. To add an operation, add a row and a handler, and run
// `make generate`.
//
// Namespaces other than "default" are under /v1/ns/{namespace}/. If-Match and If-None-Match make a write
// conditional. Keys may contain slashes. Bytes that are invalid in a URL must be percent-encoded.
package rest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/inflight"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/gateway/pipeline/watching"
	"github.com/flotillakv/flotilla/gateway/services/scrape"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// listKeysDefault is the default page size.
const listKeysDefault = 1000

// Handler serves the plain HTTP API.
type Handler struct {
	exec       *route.Executor
	scraper    *scrape.Scraper
	middleware *intercept.Middleware
	open       *watching.Open
	stallMax   time.Duration
	// silenceMax is watch.StreamConfig.SilenceMax.
	silenceMax time.Duration
}

// NewHandler returns a Handler. It tracks watch streams in open, and closes those that stay unread for stallMax.
func NewHandler(m *intercept.Middleware, kv *route.Executor, scraper *scrape.Scraper, open *watching.Open, stallMax, silenceMax time.Duration) *Handler {
	return &Handler{middleware: m, exec: kv, scraper: scraper, open: open, stallMax: stallMax, silenceMax: silenceMax}
}

// New is NewHandler with a middleware of its own.
func New(
	kv *route.Executor, scraper *scrape.Scraper, auth *intercept.Authenticator, metrics *intercept.Metrics, log *slog.Logger,
	open *watching.Open, stallMax, silenceMax time.Duration,
) *Handler {
	m := intercept.NewMiddleware(intercept.Config{Authenticator: auth, Meter: kv.Meter(), Top: kv.Top(), Metrics: metrics, Log: log})
	return NewHandler(m, kv, scraper, open, stallMax, silenceMax)
}

// Serves reports whether a path belongs to this API. Pass the uncleaned path: "a//b" and "../c" are valid keys.
func Serves(path string) bool {
	rest, ok := strings.CutPrefix(path, Base)
	return ok && (strings.HasPrefix(rest, "kv") || strings.HasPrefix(rest, "ns/") || slices.ContainsFunc(endpoints, func(e Endpoint) bool {
		fixed, _, hasParams := strings.Cut(e.Path, "{")
		return rest == fixed || hasParams && strings.HasPrefix(rest, fixed)
	}))
}

// NotFound responds to an unknown path, without authentication.
func NotFound(w http.ResponseWriter, r *http.Request) {
	_, id := intercept.WithRequestID(r.Context())
	w.Header().Set(intercept.RequestIDHeader, id)
	apierr.WriteHTTP(w, apierr.ErrNoSuchPath, id)
}

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c := &call{handler: h, request: r, match: matchOf(r)}
	c.Procedure, c.Stream, c.Timeout = c.procedure(r), c.watching(), retry.TimeoutDefault
	if c.operation != nil {
		if c.query = onlyParams(r, c.operation.Query); c.operation.waits {
			c.Wait = max(c.query.wait().AsDuration(), 0)
		}
	}
	if !c.Stream { // a context does not interrupt the reading of a slow body
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(c.Timeout + c.Wait + intercept.ReadSlack))
	}
	h.middleware.RunHTTP(w, r, &c.HTTPCall, c, Route)
}

// call is the intercept.Protocol of one request.
type call struct {
	intercept.HTTPCall
	match
	handler *Handler
	request *http.Request
}

func (c *call) Authenticate(ctx context.Context) (*tenancy.Principal, error) {
	r := c.request
	return c.handler.middleware.Authenticator.Authenticate(ctx, intercept.Caller{
		Authorization: r.Header.Get("Authorization"), EventsToken: eventsToken(r), Address: c.Peer, CommonName: intercept.CommonName(r),
	})
}

func (c *call) Handle(ctx context.Context) error {
	if c.err != nil {
		return c.err
	}
	principal, _ := tenancy.FromContext(ctx)
	c.limits = principal.Limits
	return c.operation.serve(c.handler, c, c.request.WithContext(ctx), c.target)
}

func (c *call) Fail(_ context.Context, err error) (connect.Code, bool) {
	switch {
	case errors.As(err, new(endedError)):
		return connect.CodeCanceled, false
	case c.Stream && shouldReconnect(c.request, err):
		writeReconnect(c, c.ID(), err)
	case errors.As(err, new(conditionError)):
		apierr.WriteHTTPStatus(c, err, c.ID(), http.StatusPreconditionFailed)
	case errors.As(err, new(codingError)):
		c.Header().Set("Accept-Encoding", "identity")
		apierr.WriteHTTPStatus(c, err, c.ID(), http.StatusUnsupportedMediaType)
	default:
		if method, ok := errors.AsType[*apierr.MethodError](err); ok {
			c.Header().Set("Allow", method.Allow)
		}
		apierr.WriteHTTP(c, err, c.ID())
	}
	return apierr.CodeOf(err), apierr.IsInternal(err)
}

// checkContent rejects a partial body (RFC 9110, 14.5), and an encoded body, whose encoding would not be stored.
func checkContent(r *http.Request) error {
	if r.Header.Get("Content-Range") != "" {
		return &mvcc.InvalidError{Field: "Content-Range", Message: "is not supported: a write replaces the whole value, so send all of it"}
	}
	if coding := headerOf(r, "Content-Encoding"); coding != "" && !strings.EqualFold(coding, "identity") {
		return codingError{&mvcc.InvalidError{Field: "Content-Encoding", Message: "is not supported: values are stored as sent, so send the body unencoded"}}
	}
	return nil
}

// codingError rejects a body's Content-Encoding.
type codingError struct{ error }

// Unwrap returns the underlying error.
func (e codingError) Unwrap() error { return e.error }

// readBody reads a value, up to one byte over the limit. The client controls how long that takes, so the
// credential is checked again afterward.
func (h *Handler) readBody(w http.ResponseWriter, r *http.Request, limits tenancy.Limits) ([]byte, error) {
	if r.ContentLength > int64(limits.ValueBytesMax) { // a caller that waits for "100 Continue" need not send it
		return nil, &mvcc.TooLargeError{Limit: "value_bytes_max", Value: uint64(r.ContentLength), Max: uint64(limits.ValueBytesMax)}
	}
	call, size := intercept.InFlight(r.Context()), int(r.ContentLength)
	err := call.TryReserve(size)
	if err != nil && r.ProtoMajor == 1 { // a waiting HTTP/2 request would use up the window of its connection
		err = call.Reserve(r.Context(), size, 0)
	}
	if err != nil {
		return nil, err
	}
	buffer, err := call.Read(http.MaxBytesReader(w, r.Body, int64(limits.ValueBytesMax)), size, limits.ValueBytesMax+1)
	defer inflight.Recycle(buffer)
	if errors.As(err, new(*tenancy.QuotaError)) {
		return nil, err
	}
	if tooLarge, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return nil, &mvcc.TooLargeError{Limit: "value_bytes_max", Value: uint64(tooLarge.Limit + 1), Max: uint64(tooLarge.Limit)}
	}
	if err != nil {
		return nil, &mvcc.InvalidError{Field: "body", Message: "could not be read completely; nothing was written"}
	}
	return bytes.Clone(buffer), h.middleware.Authenticator.StillValid(r.Context())
}

func writeJSON(w http.ResponseWriter, body any) error {
	encoded, err := json.Marshal(body)
	if err != nil {
		return err
	}
	writeEncodedJSON(w, encoded)
	return nil
}

func writeEncodedJSON(w http.ResponseWriter, encoded []byte) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(encoded)+1)) // also for HEAD
	_, _ = w.Write(append(encoded, '\n'))                          // fails only if the client disconnected
}
