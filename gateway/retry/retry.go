// Package retry decides whether, when and for how long to retry a request to a shard. A request that was
// certainly not applied can always be retried. After an unknown outcome, it must be idempotent.
package retry

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
)

// Unknown tells that a command may have been applied.
func Unknown(err error) bool { return errors.Is(err, shards.ErrOutcomeUnknown) }

// OldRoute tells that a shard refused what came by an old route, which changed nothing.
func OldRoute(err error) bool {
	_, old := errors.AsType[*machine.WrongEpochError](err)
	return old
}

// NotApplied tells that an attempt surely changed nothing and that another one may
// do better: elsewhere, or a little later.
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

// Conclude is what a caller is told whose last attempt ended with err, after one
// whose outcome is unknown, if it is not nil: that one may have been applied,
// whatever kept the last one from it. Only the state's own answer says more: it
// would have been another one.
func Conclude(err, unknown error) error {
	if unknown == nil || err == nil || mvcc.IsRefusal(err) {
		return err
	}
	return unknown
}

// Repeatable tells that applying a command twice is the same as once: those with a
// request id, whose answers are kept, renewals of leases, and what is dropped.
func Repeatable(command *internalv1.Command) bool {
	switch op := mvcc.Chosen(command).(type) {
	case *flotillav1.KeepAliveRequest, *internalv1.DropNamespaceSlice, *internalv1.MoveNamespace:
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
	// PauseMax is about the longest one.
	PauseMax = 200 * time.Millisecond
	// followMax is how many attempts may go to other nodes at once, before there is
	// a pause after all: nodes may name each other.
	followMax = 3
)

// Next is what follows an attempt.
type Next int

const (
	// Done leaves it at the attempt.
	Done Next = iota
	// Later makes another one after a pause.
	Later
	// AtOnce makes one without a pause, as there is a hint whom to ask.
	AtOnce
)

// Do makes attempts until one is done or there is no time for another one, and returns the error of the last one. ctx gets
// a deadline if it has none.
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

// A Pacer spreads the attempts of one request. The zero value is at its beginning.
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
	p.last = min(max(2*p.last, pauseMin), PauseMax)
	return p.last/2 + rand.N(p.last) //nolint:gosec // spreads load, guards nothing
}

// wait waits before the next attempt. It returns false if there is no time for
// one.
func (p *Pacer) wait(ctx context.Context, next Next) bool {
	wait := p.Pause(next)
	if deadline, ok := ctx.Deadline(); ctx.Err() != nil || ok && time.Until(deadline) <= wait {
		return false
	}
	if wait == 0 {
		return true
	}
	timer := time.NewTimer(wait)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}
