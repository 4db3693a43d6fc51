package intercept

import (
	"context"
	"math/rand/v2"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/unread"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// SmallResponsesPart divides the size of the response buffer into the separate limit for small responses.
	SmallResponsesPart = 4
	// unreadBytes estimates the memory per response: its goroutine and its HTTP/2 stream state.
	unreadBytes = 32 << 10
	// sampledOf is the number of responses that each sample represents.
	sampledOf = 16
	// closeFor is how long sampling is off after a tenant's buffer fills.
	closeFor = 10 * time.Second
	// takenAtOnce is the send timeout while the buffer is full. It is ample for a client that reads its responses.
	takenAtOnce = 100 * time.Millisecond
)

// smallResponses limits small unread responses. Each HTTP/2 stream can hold one, which shows only after its
// handler returns. Checking each response would cost as much as some calls, so they are sampled at random.
// Responses that clients read always get through, even if the tenant's buffer is full.
type smallResponses struct {
	budget *unread.Answers
	// closely is until when all are counted, in nanoseconds since 1970; 0 if they are not.
	closely atomic.Int64
}

// noteTenant records the tenant. Anonymous calls are not counted.
func noteTenant(ctx context.Context, tenant tenancy.TenantID) {
	if kept, ok := ctx.Value(responseKey{}).(*response); ok {
		kept.tenant = tenant
	}
}

// bufferedBytes is the largest response that always fits the stream's 4 KiB buffer, even as JSON.
const bufferedBytes = 2 << 10

// AnswerSmall prepares for a response of this size. Call it before writing a response that has no hold: if
// it exceeds the stream's buffer, the handler blocks until the client reads it.
func AnswerSmall(ctx context.Context, bytes int) {
	if bytes <= bufferedBytes {
		return
	}
	if kept, ok := ctx.Value(responseKey{}).(*response); ok {
		kept.beginSmall()
	}
}

// beginSmall counts the response if it is sampled.
func (w *response) beginSmall() {
	if w.small == nil || w.tenant == "" || w.looked {
		return
	}
	w.looked = true
	weight := 1
	if until := w.small.closely.Load(); until == 0 || time.Now().UnixNano() > until {
		if rand.N(sampledOf) != 0 { //nolint:gosec // chance, not secrecy
			return
		}
		weight = sampledOf
	}
	w.counted = w.small.budget.Hold(w.tenant)
	if w.counted.Resize(weight*unreadBytes) != nil {
		now := time.Now()
		w.small.closely.Store(now.Add(closeFor).UnixNano())
		_ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(now.Add(takenAtOnce)) // deadlines are optional
	}
}

// endSmall waits until the client has read a sampled response.
func (w *response) endSmall() {
	if w.beginSmall(); w.counted != nil {
		_ = http.NewResponseController(w.ResponseWriter).Flush() // a caller that went away is not our error
		w.counted.Release()
	}
}
