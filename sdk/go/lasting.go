package flotilla

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// This file defines the retry policy for watches, registrations, lock waits and consumers.
//
// Outages and temporary errors, such as a suspended tenant or an exceeded limit, are always retried with
// backoff. A configuration error, such as a missing permission or an untrusted certificate, is fatal before the
// first success, so that developers notice it. After that, only permanent errors are fatal.

const (
	// The range of the exponential backoff after a rejected request.
	refusedPauseFirst = 100 * time.Millisecond
	refusedPauseMax   = 10 * time.Second
	// unknownMax is how long a credential, tenant or namespace can be unknown before the error is permanent.
	unknownMax = 5 * time.Minute
	// troubleOver is the time without failures after which the backoff resets.
	troubleOver = 15 * time.Second
)

// A retryLoop holds the retry state of a long-running operation. It is not safe for concurrent use.
type lasting struct {
	// worked is true after the first success. Several loops can share it.
	worked *atomic.Bool
	// health is notified of errors that block the operation.
	health *health

	failures int
	// until is when the last backoff ended.
	until time.Time
	// unknownSince is when the credential, tenant or namespace was first reported as unknown, or zero.
	unknownSince time.Time
}

// newLasting creates a retry loop. Set worked if the operation has succeeded before.
func (c *Client) newLasting(worked bool) *lasting {
	l := &lasting{worked: new(atomic.Bool), health: c.health}
	l.worked.Store(worked)
	return l
}

// works records a success.
func (l *lasting) works() {
	l.worked.Store(true)
	l.failures, l.unknownSince = 0, time.Time{}
	l.health.works(l)
}

// over clears the loop's error from the client's state when the operation ends.
func (l *lasting) over() { l.health.works(l) }

// goesOn reports whether to retry after err, and with what delay.
func (l *lasting) goesOn(err error) (pause time.Duration, ok bool) {
	told, ok := errors.AsType[*Error](err)
	if !ok {
		return 0, false
	}
	now := time.Now()
	if now.Sub(l.until) > troubleOver {
		l.failures, l.unknownSince = 0, time.Time{}
	}
	defer func() { l.until = now.Add(pause) }()
	l.failures++
	after, passes := retryable(err)
	if passes || told.Code == connect.CodeDeadlineExceeded { // the server may have been slow
		l.unknownSince = time.Time{}
		return after + jitter(after/2) + backoffFirst + backoff(l.failures), true
	}
	switch refusalOf(told) {
	case refusalLasts:
		return 0, false
	case refusalUnknown:
		if l.unknownSince.IsZero() {
			l.unknownSince = now
		}
		if now.Sub(l.unknownSince) > unknownMax {
			return 0, false
		}
	case refusalPasses, refusalMended:
		l.unknownSince = time.Time{}
	}
	bound := min(refusedPauseFirst<<min(l.failures-1, 10), refusedPauseMax)
	if refusalOf(told) != refusalPasses && !l.worked.Load() {
		return 0, false
	}
	l.health.fails(l, err)
	return told.RetryAfter + bound/2 + jitter(bound/2), true
}

// refusalKind classifies a rejected request by whether a retry can help.
type refusalKind int

const (
	// refusalLasts can never succeed.
	refusalLasts refusalKind = iota
	// refusalPasses resolves without a configuration change.
	refusalPasses
	// refusalMended lasts until the configuration is fixed.
	refusalMended
	// refusalUnknown is an unknown credential, tenant or namespace, which is temporary if the server is lagging.
	refusalUnknown
)

func refusalOf(e *Error) refusalKind {
	switch e.Reason {
	case flotillav1.Reason_REASON_TENANT_SUSPENDED, flotillav1.Reason_REASON_QUOTA_EXCEEDED, flotillav1.Reason_REASON_DISK_FULL,
		flotillav1.Reason_REASON_INTERNAL, flotillav1.Reason_REASON_CANCELED:
		return refusalPasses
	case flotillav1.Reason_REASON_PERMISSION_DENIED:
		return refusalMended
	case flotillav1.Reason_REASON_UNAUTHENTICATED, flotillav1.Reason_REASON_TENANT_NOT_FOUND, flotillav1.Reason_REASON_NAMESPACE_NOT_FOUND:
		return refusalUnknown
	case flotillav1.Reason_REASON_UNSPECIFIED: // not from a Flotilla server
		switch {
		case e.Code == connect.CodeUnauthenticated:
			return refusalUnknown
		case e.mistake, e.Code == connect.CodePermissionDenied:
			return refusalMended // a proxy or a certificate is wrong
		}
		return refusalLasts
	default:
		return refusalLasts
	}
}

// persist retries do until it succeeds, fails permanently, or ctx is done. limit is the timeout per attempt.
func (c *Client) persist(ctx context.Context, limit time.Duration, l *lasting, do func(context.Context) error) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, limit)
		err := do(attempt)
		late := attempt.Err() != nil
		cancel()
		if err == nil {
			failures := l.failures
			l.works()
			l.failures = failures // a different request may still be failing
			return nil
		}
		pause, again := l.goesOn(err)
		if late && !again {
			pause, again = backoffFirst+backoff(l.failures), true
		}
		if !again || ctx.Err() != nil || !c.rest(ctx, pause) {
			l.over()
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
