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

// Watches, registrations, places in a line and consumers last for as long as their programs want. What follows decides
// what ends them.
//
// An outage never does, nor does a refusal that is nobody's mistake, as of a tenant that is suspended or has reached a
// limit: they try again, less and less often. What may be a mistake ends them before they have worked once, so that a
// developer sees a permission that is missing or a certificate that is not trusted. Later on that may pass as well, and
// only what can never succeed ends them.

const (
	// refusedPauseFirst and refusedPauseMax bound the pauses after refusals, each of which is twice as long.
	refusedPauseFirst = 100 * time.Millisecond
	refusedPauseMax   = 10 * time.Second
	// unknownMax is for how long a credential, tenant or namespace may be unknown until it is taken to be gone.
	unknownMax = 5 * time.Minute
	// troubleOver is how long after a pause a failure is of another trouble than the one before.
	troubleOver = 15 * time.Second
)

// A lasting is something that is to last. It is used by one goroutine at a time.
type lasting struct {
	// worked says that it has worked once; several may have that in common.
	worked *atomic.Bool
	// health hears of refusals that hold it up.
	health *health

	failures int
	// until is when the last pause was over.
	until time.Time
	// unknownSince is since when the server knows no such credential, tenant or namespace; zero if it does.
	unknownSince time.Time
}

// newLasting is for something that begins now, unless it has worked before.
func (c *Client) newLasting(worked bool) *lasting {
	l := &lasting{worked: new(atomic.Bool), health: c.health}
	l.worked.Store(worked)
	return l
}

// works notes that it does.
func (l *lasting) works() {
	l.worked.Store(true)
	l.failures, l.unknownSince = 0, time.Time{}
	l.health.works(l)
}

// over notes that it has ended, so that nothing holds it up any more.
func (l *lasting) over() { l.health.works(l) }

// goesOn reports whether to try again after an error, and after which pause.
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

// refusalKind is whether trying again can help after a refusal.
type refusalKind int

const (
	// refusalLasts is one that no later attempt changes.
	refusalLasts refusalKind = iota
	// refusalPasses is one that passes.
	refusalPasses
	// refusalMended is one that comes of a mistake, which somebody may mend.
	refusalMended
	// refusalUnknown is one of something that is unknown: only for a moment, if a server is behind others.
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
	case flotillav1.Reason_REASON_UNSPECIFIED: // it is not from a server of Flotilla, or from nobody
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

// persist repeats something until it succeeds, can never do so, or the context ends. limit bounds each attempt.
func (c *Client) persist(ctx context.Context, limit time.Duration, l *lasting, do func(context.Context) error) error {
	for {
		attempt, cancel := context.WithTimeout(ctx, limit)
		err := do(attempt)
		late := attempt.Err() != nil
		cancel()
		if err == nil {
			failures := l.failures
			l.works()
			l.failures = failures // what was refused before may be another request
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
