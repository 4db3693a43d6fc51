package intercept

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

type responseKey struct{}

const (
	// CallBytes is the approximate memory use of a waiting call: its goroutine and HTTP state.
	CallBytes = 8 << 10
	// SmallAnswerBytes is the largest response that is not counted individually. See smallResponses.
	SmallAnswerBytes = 8 << 10
	// CopiesOfJSON is the memory use of a JSON response as a multiple of its size: the message and two base64 texts.
	CopiesOfJSON = 4
	// StallDefault is how long a client may leave one message unread before it loses its stream.
	StallDefault = 30 * time.Second
)

// ErrResponseDropped replaces the response to an applied write if the tenant's response buffer is full. A quota error
// would wrongly say that nothing changed.
var ErrResponseDropped = fmt.Errorf("%w: the response was dropped because the tenant has too many unread responses", shards.ErrOutcomeUnknown)

// response holds a call's HTTP response writer and its share of the response buffer.
type response struct {
	http.ResponseWriter
	answers *unread.Answers
	hold    *unread.Hold // created on first use

	small   *smallResponses  // nil for HTTP/1.1, which has one response per connection
	tenant  tenancy.TenantID // "" until it is known
	looked  bool             // the sampling decision has been made
	counted *unread.Hold     // nil unless the response was sampled
}

// KeepResponse makes the HTTP response available to handlers. See NewStall and HoldOf.
func KeepResponse(answers *unread.Answers, next http.Handler) http.Handler {
	bytesMax := unread.BytesMax
	if answers != nil {
		bytesMax = answers.Max()
	}
	small := &smallResponses{budget: unread.New(bytesMax / SmallResponsesPart)}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		kept := &response{ResponseWriter: w, answers: answers}
		if r.ProtoMajor == 2 {
			kept.small = small
		}
		// Written data has left memory, except for the 4 KiB that net/http sends later.
		defer func() {
			if kept.hold != nil {
				kept.hold.Release()
			}
		}()
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), responseKey{}, kept)))
		kept.endSmall()
	})
}

// WithResponse returns a context that carries the HTTP response: see NewStall.
func WithResponse(ctx context.Context, w http.ResponseWriter) context.Context {
	return context.WithValue(ctx, responseKey{}, &response{ResponseWriter: w})
}

// HoldOf returns the call's share of its tenant's response buffer, which is released when the call completes. It
// may be nil, which means no limit. Use it only on the call's goroutine.
func HoldOf(ctx context.Context) *unread.Hold {
	kept, ok := ctx.Value(responseKey{}).(*response)
	if !ok || kept.answers == nil {
		if c := callFrom(ctx); c != nil {
			return c.Hold
		}
		return nil
	}
	if kept.hold == nil {
		if principal, ok := tenancy.FromContext(ctx); ok {
			kept.hold = kept.answers.Hold(principal.Tenant)
		}
	}
	return kept.hold
}

// ReserveResponse counts a response toward the tenant's response buffer until the client has read it. Small responses
// always succeed, so that a tenant with a full buffer can still renew leases and revoke the offending key.
func ReserveResponse(ctx context.Context, bytes int) error {
	if bytes <= SmallAnswerBytes {
		AnswerSmall(ctx, bytes)
		return nil
	}
	return HoldOf(ctx).AtLeast(bytes)
}

// HaveRead removes the read and write deadlines of a request that was read in full and may block for long.
func HaveRead(ctx context.Context) {
	if w, ok := ctx.Value(responseKey{}).(*response); ok {
		controller := http.NewResponseController(w.ResponseWriter)
		_ = controller.SetReadDeadline(time.Time{}) // not every writer supports deadlines
		_ = controller.SetWriteDeadline(time.Time{})
	}
}

// TakenWithin limits how long the client may take to read the response.
func TakenWithin(ctx context.Context, limit time.Duration) {
	if w, ok := ctx.Value(responseKey{}).(*response); ok {
		_ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(time.Now().Add(limit)) // not every writer supports deadlines
	}
}
