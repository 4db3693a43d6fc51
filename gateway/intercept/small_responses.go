package intercept

import (
	"context"
	"math/rand/v2"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/gateway/unread"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// smallResponsesMax bounds what small answers take that nobody takes, of all tenants, in bytes. A tenant has a quarter of it at most.
	smallResponsesMax = 256 << 20
	// unreadBytes is about what one of them takes: the goroutine that sends it, and what HTTP/2 keeps of its stream.
	unreadBytes = 32 << 10
	// sampledOf is how many there are for each one that is counted. That one counts for all of them.
	sampledOf = 16
	// closeFor is for how long all are counted once a tenant has no room left.
	closeFor = 10 * time.Second
	// takenAtOnce is how long sending may take if there is no room for the answer. A caller who reads its answers takes this one in an instant.
	takenAtOnce = 100 * time.Millisecond
)

// smallResponses bounds the small answers that callers do not take. On a connection of HTTP/2 there can be as many as it has streams, and
// that no caller takes one shows only after its handler has returned. To look at each would take as long as some calls do, so some are looked
// at, by chance. All get through whose callers take them, also if their tenant has no room left.
type smallResponses struct {
	budget *unread.Answers
	// closely is until when all are counted, in nanoseconds since 1970; 0 if they are not.
	closely atomic.Int64
}

// noteTenant notes whose call it is. Those of nobody are not counted.
func noteTenant(ctx context.Context, tenant tenancy.TenantID) {
	if kept, ok := ctx.Value(responseKey{}).(*response); ok {
		kept.tenant = tenant
	}
}

// bufferedBytes is the size up to which an answer surely fits into the buffer of its stream, which has 4 KiB, also as JSON.
const bufferedBytes = 2 << 10

// AnswerSmall prepares for an answer of this size, in bytes. Call it before writing an answer that has no hold of its own: if the
// answer does not fit into the buffer of its stream, the handler cannot return until the caller takes it.
func AnswerSmall(ctx context.Context, bytes int) {
	if bytes <= bufferedBytes {
		return
	}
	if kept, ok := ctx.Value(responseKey{}).(*response); ok {
		kept.beginSmall()
	}
}

// beginSmall counts the answer, if it is one of those that are.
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
		_ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(now.Add(takenAtOnce)) // what cannot have one has none
	}
}

// endSmall waits until the caller has taken an answer that is counted.
func (w *response) endSmall() {
	if w.beginSmall(); w.counted != nil {
		_ = http.NewResponseController(w.ResponseWriter).Flush() // a caller that went away is not our error
		w.counted.Release()
	}
}
