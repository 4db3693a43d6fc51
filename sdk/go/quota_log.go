package flotilla

import (
	"cmp"
	"errors"
	"log/slog"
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
}

// waiting is called with the error of an attempt that will be retried.
func (q *quotaLog) waiting(err error) {
	e, ok := errors.AsType[*Error](err)
	if q == nil || !ok || !errors.Is(e, ErrQuotaExceeded) || !q.due() {
		return
	}
	logger := cmp.Or(q.logger, slog.Default()) //nolint:forbidigo // the application owns the default logger
	logger.Warn("flotilla: waiting on a quota", "limit", e.Metadata["limit"], "err", e.Message)
}

func (q *quotaLog) due() bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	now := time.Now()
	if now.Before(q.next) {
		return false
	}
	q.next = now.Add(quotaLogEvery)
	return true
}
