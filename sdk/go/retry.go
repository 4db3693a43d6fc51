package flotilla

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/sdk/go/internal/pacing"
)

// Retries use exponential backoff with full jitter.
const (
	backoffFirst = 10 * time.Millisecond
	backoffMax   = time.Second
	// attemptLeast is the minimum time for an attempt, so that a connection failure is reported before the
	// deadline.
	attemptLeast = 50 * time.Millisecond
	// spreadOver is the maximum extra delay once the retry budget is exhausted.
	spreadOver = 4 * time.Second
	// requestKnownFor limits retries of a write with an unknown outcome. Servers remember request IDs for ten
	// minutes, and the last attempt needs time to arrive.
	requestKnownFor = 9 * time.Minute
)

// retryable reports whether a call can be retried. An unknown outcome is retryable, because the retry either is
// a read or has the same request ID.
func retryable(err error) (after time.Duration, ok bool) {
	var e *Error
	if !errors.As(err, &e) {
		return 0, false
	}
	switch e.Reason {
	case flotillav1.Reason_REASON_OUTCOME_UNKNOWN:
		return e.RetryAfter, e.Metadata["forgotten"] == ""
	case flotillav1.Reason_REASON_NOT_LEADER, flotillav1.Reason_REASON_SHARD_MOVING,
		flotillav1.Reason_REASON_SHUTTING_DOWN, flotillav1.Reason_REASON_SHARD_BUSY,
		flotillav1.Reason_REASON_STREAM_STALLED,
		flotillav1.Reason_REASON_DEADLINE_EXCEEDED: // the server limits each attempt, even if the caller has more time
		return e.RetryAfter, true
	case flotillav1.Reason_REASON_QUOTA_EXCEEDED:
		return e.RetryAfter, e.RetryAfter > 0
	case flotillav1.Reason_REASON_UNSPECIFIED:
		return 0, connectionLost(e)
	default:
		return 0, false
	}
}

// connectionLost reports whether an error without a reason was caused by the connection.
func connectionLost(e *Error) bool {
	if e.misconfigured || errors.Is(e.cause, context.Canceled) || errors.Is(e.cause, context.DeadlineExceeded) || errors.Is(e.cause, ErrClosed) {
		return false
	}
	switch e.Code {
	case connect.CodeUnavailable, connect.CodeUnknown, connect.CodeInternal, connect.CodeCanceled, connect.CodeDataLoss:
		return true
	default:
		return false
	}
}

// deadline returns the context's deadline, or else the client's timeout from now.
func (c *Client) deadline(ctx context.Context) time.Time {
	if deadline, ok := ctx.Deadline(); ok {
		return deadline
	}
	return time.Now().Add(c.cfg.Timeout)
}

// retry calls attempt until it succeeds, fails permanently or times out. If any attempt has an unknown outcome,
// so does the final error. Retries of such a write stop before the server forgets its request ID, so that it
// cannot be applied twice.
func (c *Client) retry(ctx context.Context, deadline time.Time, reads bool, attempt func(context.Context) error) error {
	unknown := false
	for n := 1; ; n++ {
		begun := time.Now()
		err := attempt(ctx)
		if err == nil {
			c.budget.earn()
			return nil
		}
		if !reads && !unknown && OutcomeUnknown(err) {
			unknown = true
			if known := begun.Add(requestKnownFor); known.Before(deadline) {
				limited, cancel := context.WithDeadline(ctx, known)
				defer cancel()                 // runs at most once per call
				ctx, deadline = limited, known //nolint:fatcontext // likewise
			}
		}
		after, again := retryable(err)
		if !again || c.cfg.AttemptsMax > 0 && n >= c.cfg.AttemptsMax {
			return markUnknown(err, unknown)
		}
		pause := after + pacing.FullJitter(after/2) + backoff(n) // jitter prevents synchronized retries
		c.budget.fill()
		if !c.budget.spend(err) {
			pause += pacing.EqualJitter(spreadOver)
		}
		left := time.Until(deadline) - attemptLeast
		if left <= max(after, backoffFirst) {
			return markUnknown(err, unknown)
		}
		if pause > left { // fit in another attempt before the deadline
			pause = max(after, pacing.EqualJitter(left))
		}
		c.quotaLog.waiting(err)
		if !c.backOff(ctx, pause) {
			return givenUp(ctx, err, unknown)
		}
	}
}

// backOff waits between attempts. It returns false if ctx is done or the client is closed.
func (c *Client) backOff(ctx context.Context, d time.Duration) bool {
	return pacing.SleepOrStop(ctx, c.closed, d)
}

// givenUp returns the error for a call that was interrupted during backoff. err is from the last attempt.
func givenUp(ctx context.Context, err error, unknown bool) error {
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return markUnknown(err, unknown) // more informative than the timeout
	}
	apiErr := unreachable(ErrClosed, unknown)
	if ctx.Err() != nil {
		apiErr = interrupted(context.Cause(ctx), ctx.Err(), unknown)
	}
	apiErr.Message += fmt.Sprintf(" (the last attempt failed: %v)", err)
	return apiErr
}

// markUnknown keeps an earlier attempt's unknown outcome in the last error.
func markUnknown(err error, unknown bool) error {
	var e *Error
	if unknown && errors.As(err, &e) {
		e.unknown = true
	}
	return err
}

func backoff(attempt int) time.Duration {
	return pacing.FullJitter(pacing.Backoff{First: backoffFirst, Max: backoffMax}.Delay(attempt - 1))
}

// retryBudget prevents retry storms. It starts full, and refills over time and by one retry per ten successful
// calls. When it is empty, retries are delayed but never dropped.
type retryBudget struct {
	mu     sync.Mutex
	tenths int
	// filled is the time of the last refill.
	filled time.Time
	// paid is the last stream failure charged. Its calls are retried in one batch, so they count as one retry.
	paid *streamFailure
}

const (
	retryBudgetTenthsMax = 20_000
	// retryBudgetFill is the time to earn one retry.
	retryBudgetFill = 100 * time.Millisecond
)

func (b *retryBudget) init() { b.tenths = retryBudgetTenthsMax }

func (b *retryBudget) earn() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.tenths = min(b.tenths+1, retryBudgetTenthsMax)
}

// fill adds the retries earned since the last refill.
func (b *retryBudget) fill() {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	if b.filled.IsZero() {
		b.filled = now
	}
	if passed := now.Sub(b.filled).Truncate(retryBudgetFill); passed > 0 {
		grown := min(int64(passed/retryBudgetFill), retryBudgetTenthsMax)
		b.tenths, b.filled = min(retryBudgetTenthsMax, b.tenths+10*int(grown)), b.filled.Add(passed)
	}
}

// spend charges one retry, and reports whether the budget covered it.
func (b *retryBudget) spend(err error) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	if e, ok := errors.AsType[*Error](err); ok && e.stream != nil {
		if e.stream == b.paid {
			return true
		}
		b.paid = e.stream
	}
	if b.tenths < 10 {
		return false
	}
	b.tenths -= 10
	return true
}
