package flotilla

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/sdk/go/internal/pacing"
)

// This file defines the retry policy for watches, registrations, lock waits and consumers.
//
// Outages and temporary errors, such as a suspended tenant or an exceeded limit, are always retried with
// backoff. A configuration error, such as a missing permission or an untrusted certificate, is fatal before the
// first success, so that developers notice it. After that, only permanent errors are fatal.

const (
	// The range of the exponential backoff after a rejected request.
	rejectedBackoffFirst = 100 * time.Millisecond
	rejectedBackoffMax   = 10 * time.Second
	// unknownMax is how long a credential, tenant or namespace can be unknown before the error is permanent.
	unknownMax = 5 * time.Minute
	// backoffResetAfter is the time without failures after which the backoff resets.
	backoffResetAfter = 15 * time.Second
)

// A retryLoop holds the retry state of a long-running operation. It is not safe for concurrent use.
type retryLoop struct {
	// worked is true after the first success.
	worked *atomic.Bool
	// health is notified of errors that block the operation.
	health   *health
	quotaLog *quotaLog

	failures int
	// until is when the last backoff ended.
	until time.Time
	// unknownSince is when the credential, tenant or namespace was first reported as unknown, or zero.
	unknownSince time.Time
}

// newRetryLoop creates a retry loop. Set worked if the operation has succeeded before.
func (c *Client) newRetryLoop(worked bool) *retryLoop {
	l := &retryLoop{worked: new(atomic.Bool), health: c.health, quotaLog: c.quotaLog}
	l.worked.Store(worked)
	return l
}

// succeeded records a success.
func (l *retryLoop) succeeded() {
	l.worked.Store(true)
	l.failures, l.unknownSince = 0, time.Time{}
	l.health.works(l)
}

// finish clears the loop's error from the client's state when the operation ends.
func (l *retryLoop) finish() { l.health.works(l) }

// shouldRetry reports whether to retry after err, and with what delay.
func (l *retryLoop) shouldRetry(err error) (pause time.Duration, ok bool) {
	apiErr, ok := errors.AsType[*Error](err)
	if !ok {
		return 0, false
	}
	now := time.Now()
	if now.Sub(l.until) > backoffResetAfter {
		l.failures, l.unknownSince = 0, time.Time{}
	}
	defer func() { l.until = now.Add(pause) }()
	l.failures++
	l.quotaLog.waiting(err) // quota errors are always retried
	after, passes := retryable(err)
	if passes || apiErr.Code == connect.CodeDeadlineExceeded { // the server may have been slow
		l.unknownSince = time.Time{}
		return after + pacing.FullJitter(after/2) + backoffFirst + backoff(l.failures), true
	}
	switch classify(apiErr) {
	case classPermanent:
		return 0, false
	case classUnknown:
		if l.unknownSince.IsZero() {
			l.unknownSince = now
		}
		if now.Sub(l.unknownSince) > unknownMax {
			return 0, false
		}
	case classTemporary, classConfig:
		l.unknownSince = time.Time{}
	}
	bound := pacing.Backoff{First: rejectedBackoffFirst, Max: rejectedBackoffMax}.Delay(l.failures - 1)
	if classify(apiErr) != classTemporary && !l.worked.Load() {
		return 0, false
	}
	l.health.fails(l, err)
	return apiErr.RetryAfter + pacing.EqualJitter(bound), true
}

// errorClass classifies a rejected request by whether a retry can help.
type errorClass int

const (
	// classPermanent can never succeed.
	classPermanent errorClass = iota
	// classTemporary resolves without a configuration change.
	classTemporary
	// classConfig lasts until the configuration is fixed.
	classConfig
	// classUnknown is an unknown credential, tenant or namespace, which is temporary if the server is lagging.
	classUnknown
)

func classify(e *Error) errorClass {
	switch e.Reason {
	case flotillav1.Reason_REASON_TENANT_SUSPENDED, flotillav1.Reason_REASON_QUOTA_EXCEEDED, flotillav1.Reason_REASON_DISK_FULL,
		flotillav1.Reason_REASON_INTERNAL, flotillav1.Reason_REASON_CANCELED:
		return classTemporary
	case flotillav1.Reason_REASON_PERMISSION_DENIED, flotillav1.Reason_REASON_ADDRESS_NOT_ALLOWED:
		return classConfig
	case flotillav1.Reason_REASON_UNAUTHENTICATED, flotillav1.Reason_REASON_TENANT_NOT_FOUND, flotillav1.Reason_REASON_NAMESPACE_NOT_FOUND:
		return classUnknown
	case flotillav1.Reason_REASON_UNSPECIFIED: // not from a Flotilla server
		switch {
		case e.Code == connect.CodeUnauthenticated:
			return classUnknown
		case e.misconfigured, e.Code == connect.CodePermissionDenied:
			return classConfig // a proxy or a certificate is wrong
		}
		return classPermanent
	default:
		return classPermanent
	}
}

// persist retries do until it succeeds, fails permanently, or ctx is done. limit is the timeout per attempt.
func (c *Client) persist(ctx context.Context, limit time.Duration, l *retryLoop, do func(context.Context) error) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, limit)
		err := do(attempt)
		late := attempt.Err() != nil
		cancel()
		if err == nil {
			failures := l.failures
			l.succeeded()
			l.failures = failures // a different request may still be failing
			return nil
		}
		pause, again := l.shouldRetry(err)
		if late && !again {
			pause, again = backoffFirst+backoff(l.failures), true
		}
		if !again || ctx.Err() != nil || !c.backOff(ctx, pause) {
			l.finish()
			return c.stopped(ctx, err)
		}
	}
}

// stopped adds the context's error or ErrClosed to the error of the last attempt, if the context has ended or the client is closed.
// That attempt may have failed for another reason just before.
func (c *Client) stopped(ctx context.Context, err error) error {
	why := ctx.Err()
	select {
	case <-c.closed:
		why = cmp.Or(why, ErrClosed)
	default:
	}
	last, ok := errors.AsType[*Error](err)
	if !ok || why == nil || errors.Is(err, why) {
		return err
	}
	both := *last
	both.cause = errors.Join(last.cause, why)
	return &both
}
