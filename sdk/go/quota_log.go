package flotilla

import (
	"cmp"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"time"
)

// quotaLogEvery is the minimum interval between a client's warnings about quotas.
const quotaLogEvery = time.Minute

// A quotaLog reports that a client waits on a quota, which would otherwise look like a slow server. A nil quotaLog is silent.
type quotaLog struct {
	logger *slog.Logger

	mu   sync.Mutex
	next time.Time
	// last is the latest quota error that the client waited on, at lastAt.
	last   *Error
	lastAt time.Time
}

// waiting is called with the error of an attempt that will be retried.
func (q *quotaLog) waiting(err error) {
	e, ok := errors.AsType[*Error](err)
	if q == nil || !ok || !errors.Is(e, ErrQuotaExceeded) || !q.record(e) {
		return
	}
	logger := cmp.Or(q.logger, slog.Default()) //nolint:forbidigo // the application owns the default logger
	logger.Warn("flotilla: waiting on a quota", "limit", e.Metadata["limit"], "err", e.Message)
}

// since returns the latest quota error that the client has waited on since a time, or nil.
func (q *quotaLog) since(start time.Time) error {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.last == nil || q.lastAt.Before(start) {
		return nil
	}
	return q.last
}

// throttled reports whether a rate limit has rejected a call within the last second.
func (q *quotaLog) throttled() bool {
	e, ok := errors.AsType[*Error](q.since(time.Now().Add(-time.Second)))
	return ok && strings.HasSuffix(e.Metadata["limit"], "_per_second")
}

// record stores a quota error, and reports whether a warning is due.
func (q *quotaLog) record(e *Error) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	q.last, q.lastAt = new(*e), now // a copy, because the call may still change its error
	if now.Before(q.next) {
		return false
	}
	q.next = now.Add(quotaLogEvery)
	return true
}
