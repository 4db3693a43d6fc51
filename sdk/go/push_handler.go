package flotilla

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"strconv"
	"time"
)

// pushBytesMax exceeds the envelope of the largest message.
const pushBytesMax = 4 << 20

var errBodyConsumed = errors.New("flotilla: the request body was already consumed: mount the push handler before any middleware that reads it")

// PushHandlerOptions configures NewPushHandler.
type PushHandlerOptions struct {
	// Secrets lists the accepted signing secrets. At least one is required.
	Secrets []string
	// OnError is called for each failure. The message is nil if the request could not be verified. By default, errors
	// of the handler and of the setup are logged with log/slog.
	OnError func(*Message, error)
	// Tracing, if set, continues the sender's trace.
	Tracing *Tracing
}

// NewPushHandler returns the HTTP handler for a push target. It verifies each request and passes its message to handle.
// Returning nil acknowledges the message. An error or a panic causes a retry, and its text becomes Message.Reason.
// So does any result of a handler that uses its context, if the request is canceled.
// See also Permanent, RetryAfter, DeferAck and Message.SetResult.
//
//	handler, err := flotilla.NewPushHandler(jobs.Handle, flotilla.PushHandlerOptions{Secrets: []string{secret}})
func NewPushHandler(handle func(context.Context, *Message) error, opts PushHandlerOptions) (http.Handler, error) {
	verifier, err := NewPushVerifier(opts.Secrets...)
	if err != nil {
		return nil, err
	}
	return &pushHandler{verifier: verifier, handle: handle, onError: opts.OnError, tracing: orZero(opts.Tracing)}, nil
}

// RetryAfter wraps a handler's error so that the message is retried after delay instead of the usual backoff. It works
// in push handlers and in Consume. The delay is at most 12 hours, and the attempt still counts, unlike with Snooze. err may be nil.
func RetryAfter(delay time.Duration, err error) error {
	if err == nil {
		err = errors.New("the handler requested a retry")
	}
	return &retryAfterError{error: err, delay: min(max(delay, 0), 12*time.Hour)}
}

type retryAfterError struct {
	error
	delay time.Duration
	// snooze is true if the attempt should not count.
	snooze bool
}

func (e *retryAfterError) Unwrap() error { return e.error }

// DeferAck is returned by a push handler to end the request without acknowledging the message. Pass Message.Receipt
// to Queue.Received or OpAckReceipts within the timeout, which is at most 12 hours. Otherwise the message is redelivered.
func DeferAck(timeout time.Duration) error { return &deferAckError{timeout} }

type deferAckError struct{ timeout time.Duration }

func (*deferAckError) Error() string {
	return "flotilla: only a push handler can defer an acknowledgement"
}

type pushHandler struct {
	verifier *PushVerifier
	handle   func(context.Context, *Message) error
	onError  func(*Message, error)
	tracing  *Tracing
}

// ServeHTTP implements http.Handler.
func (h *pushHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	m, status, err := h.read(w, r)
	if err == nil && !m.Push.Test {
		status, err = pushResponse(w.Header(), h.run(r.Context(), m))
	}
	if err == nil && status == http.StatusNoContent && len(m.result()) > 0 {
		w.Header().Set("Flotilla-Result", "body")
		w.Header().Set("Content-Type", "application/octet-stream")
		_, _ = w.Write(m.result()) //nolint:gosec // not HTML, and only for a signed request; if the response is lost, the message is redelivered
		return
	}
	if err == nil {
		w.WriteHeader(status)
		return
	}
	switch {
	case h.onError != nil:
		h.onError(m, err)
	case m != nil:
		logHandlerFailure(r.Context(), m, err)
	case errors.Is(err, errBodyConsumed): // other rejected requests are not logged, because anyone can send them
		slog.ErrorContext(r.Context(), "push handler is misconfigured", "error", err) //nolint:forbidigo,sloglint // the documented default
	}
	http.Error(w, err.Error(), status)
}

func (h *pushHandler) read(w http.ResponseWriter, r *http.Request) (m *Message, status int, err error) {
	if r.Method != http.MethodPost {
		w.Header().Set("Allow", http.MethodPost)
		return nil, http.StatusMethodNotAllowed, errors.New("flotilla: a push target accepts only POST")
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, pushBytesMax))
	switch {
	case errors.As(err, new(*http.MaxBytesError)):
		return nil, http.StatusRequestEntityTooLarge, err
	case err != nil && !errors.Is(err, http.ErrBodyReadAfterClose):
		return nil, http.StatusBadRequest, err
	case int64(len(body)) < r.ContentLength, len(body) == 0 && r.ContentLength < 0:
		return nil, http.StatusInternalServerError, errBodyConsumed
	}
	if m, err = h.verifier.Verify(r.Header, body); err != nil {
		return nil, http.StatusUnauthorized, err
	}
	return m, http.StatusNoContent, nil
}

func (h *pushHandler) run(ctx context.Context, m *Message) (err error) {
	defer recovered(&err)
	if h.tracing.Extract != nil {
		ctx = h.tracing.Extract(ctx, m.Attributes)
	}
	watching := &handlerContext{Context: ctx}
	err = h.handle(watching, m)
	if cause := watching.interruption(); cause != nil && !m.settled.Load() {
		return fmt.Errorf("flotilla: the handler may have stopped early, because its request was canceled: %w", cause)
	}
	return err
}

// pushResponse sets the response headers for a handler's result. It returns the status, and the error if it is a failure.
func pushResponse(header http.Header, err error) (int, error) {
	if err == nil {
		return http.StatusNoContent, nil
	}
	if deferred, ok := errors.AsType[*deferAckError](err); ok {
		header.Set("Flotilla-Defer-Ack", headerSeconds(deferred.timeout))
		return http.StatusAccepted, nil
	}
	if errors.As(err, new(*permanentError)) {
		header.Set("Flotilla-No-Retry", "true")
		return http.StatusUnprocessableEntity, err
	}
	if retry, ok := errors.AsType[*retryAfterError](err); ok {
		header.Set("Retry-After", headerSeconds(retry.delay))
	}
	return http.StatusInternalServerError, err // 429 or 503 would slow down the whole target
}

func headerSeconds(d time.Duration) string { return strconv.Itoa(max(1, int(math.Ceil(d.Seconds())))) }
