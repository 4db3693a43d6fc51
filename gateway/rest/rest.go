// Package rest is the plain HTTP surface: keys, queues, locks, services and metrics for curl and browsers,
// without a client library.
//
// One table, in table.go, has all paths with their methods, parameters and answers. Requests are routed by it
// (endpoint.go), parameters that it does not list are refused, and gateway/openapi describes the API from it. So a new
// operation is a row and a handler, followed by `make generate`.
//
// Another namespace than "default" is reached under /v1/ns/{namespace}/.
// If-Match and If-None-Match make a write conditional. A key may contain
// slashes; other bytes that a URL cannot hold are percent-encoded.
package rest

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"

	"github.com/flotillakv/flotilla/gateway/access"
	"github.com/flotillakv/flotilla/gateway/apierr"
	"github.com/flotillakv/flotilla/gateway/intercept"
	"github.com/flotillakv/flotilla/gateway/meter"
	"github.com/flotillakv/flotilla/gateway/route"
	"github.com/flotillakv/flotilla/gateway/scrape"
	"github.com/flotillakv/flotilla/gateway/watching"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// timeout is how long a request may take.
const timeout = 10 * time.Second

// listKeysDefault is how many keys a list holds if the request does not say.
const listKeysDefault = 1000

// Handler serves the surface.
type Handler struct {
	kv       *route.KV
	scraper  *scrape.Scraper
	auth     *intercept.Authenticator
	metrics  *intercept.Metrics
	log      *slog.Logger
	open     *watching.Open
	stallMax time.Duration
	// silenceMax is watch.StreamConfig.SilenceMax.
	silenceMax time.Duration
}

// New makes a Handler. Its watches are noted in open; a caller that takes none of
// their events for stallMax is cut off.
func New(
	kv *route.KV, scraper *scrape.Scraper, auth *intercept.Authenticator, metrics *intercept.Metrics, log *slog.Logger,
	open *watching.Open, stallMax, silenceMax time.Duration,
) *Handler {
	return &Handler{kv: kv, scraper: scraper, auth: auth, metrics: metrics, log: log, open: open, stallMax: stallMax, silenceMax: silenceMax}
}

// Serves reports whether a path belongs to this surface. It is asked before any
// cleaning of the path: "a//b" and "../c" are keys like others.
func Serves(path string) bool {
	rest, ok := strings.CutPrefix(path, Base)
	return ok && (strings.HasPrefix(rest, "kv") || strings.HasPrefix(rest, "ns/") || slices.ContainsFunc(endpoints, func(e Endpoint) bool {
		fixed, _, hasParams := strings.Cut(e.Path, "{")
		return rest == fixed || hasParams && strings.HasPrefix(rest, fixed)
	}))
}

// NotFound answers a request of a path at which there is nothing, whoever sends it.
func NotFound(w http.ResponseWriter, r *http.Request) {
	_, id := intercept.WithRequestID(r.Context())
	w.Header().Set(intercept.RequestIDHeader, id)
	apierr.WriteHTTP(w, apierr.ErrNoSuchPath, id)
}

// ServeHTTP implements http.Handler.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	ctx, id := intercept.WithRequestID(r.Context())
	w.Header().Set(intercept.RequestIDHeader, id)
	m := matchOf(r)
	watching, procedure := m.watching(), m.procedure(r)
	logged := access.From(ctx)
	logged.Is(procedure, id)
	if !watching {
		limit := timeout
		if m.operation != nil && m.operation.waits {
			limit += waitMax
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
		var call *meter.Call
		ctx, call = meter.WithCall(ctx)
		w = &costWriter{ResponseWriter: w, call: call}
		// A context does not end the reading of a body that trickles in.
		if err := http.NewResponseController(w).SetReadDeadline(time.Now().Add(limit + intercept.ReadSlack)); err != nil {
			h.log.Debug("no read deadline", "request_id", id, "err", err)
		}
	}
	begin := time.Now()
	err := h.recovering(w, r.WithContext(ctx), &m)
	reason := "ok"
	if err != nil {
		switch {
		case isEnded(err):
		case watching && comesBack(r, err):
			h.askBack(w, id, err)
		default:
			h.fail(w, procedure, id, err)
		}
		reason = apierr.ReasonOf(err).String()
	}
	duration := time.Since(begin)
	code := codeOf(err)
	logged.Ended(code)
	h.metrics.Observe(procedure, code, duration)
	h.log.Debug("http", "method", r.Method, "reason", reason, "duration", duration, "request_id", id)
}

// codeOf is the outcome in metrics: the code that an RPC would have had.
func codeOf(err error) string {
	switch {
	case err == nil:
		return "ok"
	case isEnded(err):
		return connect.CodeCanceled.String()
	default:
		return apierr.ToConnect(err, "").Code().String()
	}
}

// recovering turns a panic into an error: one request cannot end the others.
func (h *Handler) recovering(w http.ResponseWriter, r *http.Request, m *match) (err error) {
	defer intercept.Recovered(&err)
	return h.serve(w, r, m)
}

func (h *Handler) serve(w http.ResponseWriter, r *http.Request, m *match) error {
	principal, err := h.auth.Authenticate(r.Context(), intercept.Caller{
		Authorization: r.Header.Get("Authorization"), EventsToken: eventsToken(r), Address: r.RemoteAddr, CommonName: intercept.CommonName(r),
	})
	if err != nil {
		return err
	}
	ctx, err := h.auth.Enter(r.Context(), principal, h.kv.Meter(), meter.ConnectionFrom(r.Context()))
	if err != nil {
		return err
	}
	if m.err != nil {
		return m.err
	}
	m.query, m.limits = onlyParams(r, m.operation.Query), principal.Limits
	if !m.operation.waits {
		return m.operation.serve(h, w, r.WithContext(ctx), m.target)
	}
	served, cancel := h.auth.WhileServed(ctx, nil)
	defer cancel()
	err = m.operation.serve(h, w, r.WithContext(served), m.target)
	if err != nil && served.Err() != nil && ctx.Err() == nil {
		return context.Cause(served)
	}
	return err
}

func (h *Handler) get(w http.ResponseWriter, r *http.Request, t target) error {
	query := t.query
	request := &flotillav1.GetRequest{
		Namespace: t.namespace, Key: t.key, Revision: query.uint("revision"), Serializable: query.bool("serializable"),
	}
	if query.err != nil {
		return query.err
	}
	response, err := route.Do[*flotillav1.GetResponse](r.Context(), h.kv, request)
	if err != nil {
		return err
	}
	setRevision(w, response.GetRevision())
	kv := response.GetKv()
	if kv == nil {
		return mvcc.ErrKeyNotFound
	}
	if bytes := len(kv.GetValue()); bytes > intercept.SmallAnswerBytes {
		if err := intercept.HoldOf(r.Context()).AtLeast(bytes); err != nil {
			return err
		}
	} else {
		intercept.AnswerSmall(r.Context(), bytes)
	}
	w.Header().Set("Flotilla-Create-Revision", strconv.FormatUint(kv.GetCreateRevision(), 10))
	w.Header().Set("Flotilla-Version", strconv.FormatUint(kv.GetVersion(), 10))
	if ended, err := notModified(w, r, kv.GetModRevision(), &mvcc.RevisionMismatchError{Actual: mvcc.Revision(kv.GetModRevision())}); ended || err != nil {
		return err
	}
	// A value is whatever a tenant stored; a browser must not run it.
	w.Header().Set("Content-Type", "application/octet-stream")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Content-Length", strconv.Itoa(len(kv.GetValue())))
	if r.Method == http.MethodHead {
		return nil
	}
	_, _ = w.Write(kv.GetValue()) // a caller that went away is not our error
	return nil
}

// written is the answer to a put.
type written struct {
	Revision uint64 `json:"revision,string" doc:"The revision of the write."`
}

func (h *Handler) put(w http.ResponseWriter, r *http.Request, t target) error {
	query := t.query
	fence, ttl := query.fence(), query.duration("ttl")
	if query.err != nil {
		return query.err
	}
	condition, err := conditionOf(r)
	if err != nil {
		return err
	}
	if err := checkContent(r); err != nil {
		return err
	}
	value, err := h.readBody(w, r, t.limits)
	if err != nil {
		return err
	}
	request := &flotillav1.PutRequest{Key: t.key, Value: value}
	if ttl != nil {
		lease, err := h.leaseOf(r, t, ttl, fence)
		if err != nil {
			return err
		}
		request.Lease = lease
	}
	var response *flotillav1.PutResponse
	if precondition, ok := condition.precondition(); ok {
		request.Namespace, request.RequestId, request.Precondition, request.Fence = t.namespace, r.Header.Get("Idempotency-Key"), precondition, fence
		response, err = route.Do[*flotillav1.PutResponse](r.Context(), h.kv, request)
	} else {
		var done *flotillav1.TxnOperationResponse
		done, err = h.write(r, t, condition, fence, &flotillav1.TxnOperation{Operation: &flotillav1.TxnOperation_Put{Put: request}})
		response = done.GetPut()
	}
	if err != nil {
		return condition.refused(err)
	}
	setRevision(w, response.GetRevision())
	w.Header().Set("ETag", etag(response.GetRevision()))
	return writeJSON(w, written{Revision: response.GetRevision()})
}

// checkContent refuses a body that is not the value: a part of it (RFC 9110, 14.5), or
// one that is encoded, as readers would not be told so.
func checkContent(r *http.Request) error {
	if r.Header.Get("Content-Range") != "" {
		return &mvcc.InvalidError{Field: "Content-Range", Message: "is not taken: a write replaces the whole value, so send all of it"}
	}
	if coding := headerOf(r, "Content-Encoding"); coding != "" && !strings.EqualFold(coding, "identity") {
		return codingError{&mvcc.InvalidError{Field: "Content-Encoding", Message: "is not taken: a value is stored as it is sent, so send it without one"}}
	}
	return nil
}

// codingError refuses a body for how it is encoded.
type codingError struct{ error }

// Unwrap returns the refusal.
func (e codingError) Unwrap() error { return e.error }

// readBody reads a value, at most one byte more than may be stored. The caller decides how long that takes, so its
// credential is checked again afterwards.
func (h *Handler) readBody(w http.ResponseWriter, r *http.Request, limits tenancy.Limits) ([]byte, error) {
	if r.ContentLength > int64(limits.ValueBytesMax) { // a caller that waits for "100 Continue" need not send it
		return nil, &mvcc.TooLargeError{Limit: "value_bytes_max", Value: uint64(r.ContentLength), Max: uint64(limits.ValueBytesMax)}
	}
	value, err := io.ReadAll(http.MaxBytesReader(w, r.Body, int64(limits.ValueBytesMax)))
	if tooLarge, ok := errors.AsType[*http.MaxBytesError](err); ok {
		return nil, &mvcc.TooLargeError{Limit: "value_bytes_max", Value: uint64(tooLarge.Limit + 1), Max: uint64(tooLarge.Limit)}
	}
	if err != nil {
		return nil, &mvcc.InvalidError{Field: "body", Message: "could not be read to its end; nothing was written"}
	}
	return value, h.auth.StillValid(r.Context())
}

func setRevision(w http.ResponseWriter, revision uint64) {
	w.Header().Set("Flotilla-Revision", strconv.FormatUint(revision, 10))
}

func writeJSON(w http.ResponseWriter, body any) error {
	encoded, err := json.Marshal(body)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(encoded)+1)) // also of an answer to HEAD
	_, _ = w.Write(append(encoded, '\n'))                          // a caller that went away is not our error
	return nil
}

// fail answers with an error: the same as the API's, as JSON.
func (h *Handler) fail(w http.ResponseWriter, procedure, id string, err error) {
	if errors.As(err, new(conditionError)) {
		apierr.WriteHTTPStatus(w, err, id, http.StatusPreconditionFailed)
		return
	}
	if errors.As(err, new(codingError)) {
		w.Header().Set("Accept-Encoding", "identity")
		apierr.WriteHTTPStatus(w, err, id, http.StatusUnsupportedMediaType)
		return
	}
	if method, ok := errors.AsType[*apierr.MethodError](err); ok {
		w.Header().Set("Allow", method.Allow)
	}
	if apierr.IsInternal(err) {
		h.log.Error("request failed", "procedure", procedure, "request_id", id, "err", err)
	}
	apierr.WriteHTTP(w, err, id)
}
