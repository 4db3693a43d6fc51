package flotilla

import (
	"bytes"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// JobResultBytesMax is the size limit of a job's result.
const JobResultBytesMax = 16 << 10

const (
	progressBytesMax = 1 << 10
	// progressTimeout is how long a progress report delays a consumer's handler at most.
	progressTimeout = 2 * time.Second
)

// visibilityUnknown is the visibility timeout of a message that another process received.
const visibilityUnknown = -1

// jobAttempt is the local state of a delivery of a tracked message.
type jobAttempt struct {
	result atomic.Pointer[[]byte]
	// visibility is the timeout that the last receive or Extend requested. 0 means the queue's setting.
	visibility atomic.Int64
	// stale is true once the server has rejected the receipt, for example because the job was canceled.
	stale atomic.Bool
	// consumed is true if a consumer extends the visibility timeout. It then also sends the progress in unsent.
	consumed bool
	unsent   atomic.Pointer[[]byte]
}

// newJobAttempt returns nil for an untracked message.
func newJobAttempt(tracked bool, visibility time.Duration) *jobAttempt {
	if !tracked {
		return nil
	}
	attempt := &jobAttempt{}
	attempt.visibility.Store(int64(visibility))
	return attempt
}

// SetResult sets the job's result, which is stored in the same commit as the acknowledgement. Call it before Ack or
// OpAck, or before the handler returns. It does nothing if the message is not tracked.
//
// It returns ErrTooLarge above JobResultBytesMax. That error is Permanent, because a retry would repeat the work.
// It also fails if the message was already settled without a result.
func (m *Message) SetResult(result []byte) error {
	if m.attempt == nil {
		return nil
	}
	if len(result) > JobResultBytesMax {
		return Permanent(&Error{
			Code: connect.CodeInvalidArgument, Reason: flotillav1.Reason_REASON_TOO_LARGE,
			Message: "the job's result is larger than 16 KiB: store it elsewhere, and return its location",
		})
	}
	if m.settled.Load() && len(m.result()) == 0 && len(result) > 0 {
		return Permanent(invalid("result", "it was set after the message was acknowledged or nacked, and is not stored"))
	}
	m.attempt.result.Store(new(bytes.Clone(result)))
	return nil
}

// ReportProgress stores up to 1 KiB as JobInfo.Progress, and restarts the visibility timeout. It returns
// ErrReceiptStale if the job was canceled, and does nothing if the message is not tracked. For a message from
// Queue.Received, call Extend first to set the timeout. An outage or a rate limit is not an error: a consumer sends
// the latest progress later.
func (m *Message) ReportProgress(ctx context.Context, progress []byte) error {
	if m.attempt == nil {
		return nil
	}
	if m.Push != nil {
		return invalid("message", "a pushed message has no client: report progress through Queue.Received")
	}
	visibility := time.Duration(m.attempt.visibility.Load())
	if visibility == visibilityUnknown {
		return invalid("message", "the visibility timeout of this receipt is unknown: call Extend before ReportProgress")
	}
	deferrable := m.attempt.consumed && len(progress) <= progressBytesMax
	keep := func() error {
		if deferrable && ctx.Err() == nil {
			m.attempt.unsent.Store(new(append([]byte{}, progress...)))
		}
		return ctx.Err()
	}
	// At a rate limit, reports would use up the allowance that extensions need.
	if deferrable && (m.unsentProgress() != nil || m.queue.client.quotaLog.throttled()) && !m.isStale() {
		return keep()
	}
	timeout := m.queue.client.cfg.Timeout
	if deferrable {
		timeout = min(timeout, progressTimeout)
	}
	sending, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	errs, err := m.queue.extend(sending, []string{m.Receipt}, visibility, progress)
	if err == nil {
		m.noteStale(errs[0])
		return errs[0]
	}
	if _, temporary := retryable(err); ctx.Err() == nil && (temporary || over(sending) || errors.Is(err, ErrQuotaExceeded)) {
		return keep()
	}
	return err
}

// flushProgress makes a last attempt to report unsent progress, before the message is settled.
func (m *Message) flushProgress(ctx context.Context) {
	if unsent := m.unsentProgress(); unsent != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), progressTimeout)
		defer cancel()
		_, _ = m.queue.extend(ctx, []string{m.Receipt}, time.Duration(m.attempt.visibility.Load()), *unsent) // the outcome matters more
	}
}

// unsentProgress returns the progress that could not be reported, or nil.
func (m *Message) unsentProgress() *[]byte {
	if m.attempt == nil {
		return nil
	}
	return m.attempt.unsent.Load()
}

// result returns the value from SetResult, or nil.
func (m *Message) result() []byte {
	if m.attempt == nil {
		return nil
	}
	return *orZero(m.attempt.result.Load())
}

func (m *Message) noteStale(err error) {
	if m.attempt != nil && errors.Is(err, ErrReceiptStale) {
		m.attempt.stale.Store(true)
	}
}

func (m *Message) isStale() bool { return m.attempt != nil && m.attempt.stale.Load() }
