package intercept

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/flotillakv/flotilla/gateway/unread"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

type responseKey struct{}

const (
	// CallBytes is about what a call takes whose caller waits: its goroutine, and what HTTP keeps of it.
	CallBytes = 8 << 10
	// SmallAnswerBytes is the size up to which an answer is not counted by itself: see smallAnswers.
	SmallAnswerBytes = 8 << 10
	// CopiesOfJSON is how many times an answer is in memory that is sent as JSON: itself, and twice as text with its bytes in base64.
	CopiesOfJSON = 4
	// StallDefault is how long a client may leave one message unread before it loses its stream.
	StallDefault = 30 * time.Second
)

// ErrResponseDropped replaces the response to an applied write if the tenant's response buffer is full. A quota error
// would wrongly say that nothing changed.
var ErrResponseDropped = fmt.Errorf("%w: the response was dropped because the tenant has too many unread responses", shards.ErrOutcomeUnknown)

// response is what a call is answered through, and what it has of the room for answers that callers do not take.
type response struct {
	http.ResponseWriter
	answers *unread.Answers
	hold    *unread.Hold // nil until it is asked for

	small   *smallAnswers    // nil of HTTP/1.1, where a connection has one answer at a time
	tenant  tenancy.TenantID // "" until it is known
	looked  bool             // it is decided whether the answer is counted
	counted *unread.Hold     // nil if it is not
}

// KeepResponse lets handlers reach the HTTP response that they answer through: see NewStall and HoldOf.
func KeepResponse(answers *unread.Answers, next http.Handler) http.Handler {
	small := &smallAnswers{room: unread.New(smallAnswersMax)}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		kept := &response{ResponseWriter: w, answers: answers}
		if r.ProtoMajor == 2 {
			kept.small = small
		}
		// What was written is not in memory any more, but for the 4 KiB that net/http sends later.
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

// HoldOf returns what the call has of its tenant's room for answers that callers do not take, until it has been answered. It is nil,
// which has no bound, of a call without an HTTP response. It is for the call's own goroutine.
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

// HaveRead says that a request was read to its end and may take long to be answered: so neither that it takes no more time, nor that
// it was not answered, is a reason to end it.
func HaveRead(ctx context.Context) {
	if w, ok := ctx.Value(responseKey{}).(*response); ok {
		controller := http.NewResponseController(w.ResponseWriter)
		_ = controller.SetReadDeadline(time.Time{}) // what cannot have one has none
		_ = controller.SetWriteDeadline(time.Time{})
	}
}

// TakenWithin limits how long the caller of a request may take to read its answer.
func TakenWithin(ctx context.Context, limit time.Duration) {
	if w, ok := ctx.Value(responseKey{}).(*response); ok {
		_ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(time.Now().Add(limit)) // likewise
	}
}
