// Package retry decides whether, when and for how long to retry a request to a shard. A request that was
// certainly not applied can always be retried. After an unknown outcome, it must be idempotent.
package retry

import (
	"context"
	"errors"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// Unknown reports whether a command may have been applied.
func Unknown(err error) bool { return errors.Is(err, shards.ErrOutcomeUnknown) }

// OldRoute reports whether a shard rejected a stale route, which changes nothing.
func OldRoute(err error) bool {
	_, old := errors.AsType[*machine.WrongEpochError](err)
	return old
}

// NotApplied reports whether an attempt definitely changed nothing, and may succeed later or on another
// node.
func NotApplied(err error) bool {
	if Unknown(err) {
		return false
	}
	if _, ok := errors.AsType[*shards.NotLeaderError](err); ok {
		return true
	}
	if _, ok := errors.AsType[*shards.UnreachableError](err); ok {
		return true
	}
	return errors.Is(err, shards.ErrShardNotFound) || errors.Is(err, shards.ErrStopping)
}

// Conclude returns the caller's error, given the last attempt's err. A non-nil unknown means that an
// earlier attempt may have been applied. Only a result from the state machine overrides it, since that
// result would otherwise differ.
func Conclude(err, unknown error) error {
	if unknown == nil || err == nil || mvcc.IsRefusal(err) && !machine.IsQuarantined(err) {
		return err
	}
	return unknown
}

// Repeatable reports whether a command is idempotent: commands with a request ID, lease renewals and drops.
func Repeatable(command *internalv1.Command) bool {
	switch op := mvcc.Chosen(command).(type) {
	case *flotillav1.KeepAliveRequest, *internalv1.DropNamespaceSlice, *internalv1.MoveNamespace, *internalv1.ReleaseNamespace:
		return true
	case *internalv1.GrantLease:
		return op.GetRequest().GetRequestId() != ""
	case interface{ GetRequestId() string }:
		return op.GetRequestId() != ""
	default:
		return false
	}
}

// The pauses between attempts, which double.
const (
	pauseMin = 5 * time.Millisecond
	// PauseMax is roughly the longest pause.
	PauseMax = 200 * time.Millisecond
	// followMax limits immediate redirects before a pause, because nodes may redirect to each other.
	followMax = 3
)

// Next is the action after an attempt.
type Next int

const (
	// Done leaves it at the attempt.
	Done Next = iota
	// Later retries after a pause.
	Later
	// AtOnce retries immediately, following a redirect.
	AtOnce
)

// Do retries until an attempt is done or time runs out, and returns the last error. It adds a deadline if
// ctx has none.
func Do(ctx context.Context, attempt func(context.Context) (Next, error)) error {
	ctx, cancel := WithDeadline(ctx)
	defer cancel()
	for p := (Pacer{}); ; {
		next, err := attempt(ctx)
		if next == Done || !p.wait(ctx, next) {
			return err
		}
	}
}

// A Pacer spaces out a request's attempts. The zero value is ready to use.
type Pacer struct {
	last     time.Duration
	followed int
}

// Pause is how long to wait before the next attempt.
func (p *Pacer) Pause(next Next) time.Duration {
	if next == AtOnce && p.followed < followMax {
		p.followed++
		return 0
	}
	p.followed = 0
	p.last = pacing.Backoff{First: pauseMin, Max: PauseMax}.Next(p.last)
	return pacing.Jitter(p.last)
}

// wait waits before the next attempt. It returns false if there is no time for
// one.
func (p *Pacer) wait(ctx context.Context, next Next) bool {
	wait := p.Pause(next)
	if deadline, ok := ctx.Deadline(); ctx.Err() != nil || ok && time.Until(deadline) <= wait {
		return false
	}
	return pacing.Sleep(ctx, wait)
}
