package route

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/procedures/lock"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// leaveMax is the timeout for leaving a wait queue.
const leaveMax = 10 * time.Second

// inQueueKey marks the context of a wait that must outlast outages, because an error would cost the caller its position.
type inQueueKey struct{}

func isInQueue(ctx context.Context) bool { return ctx.Value(inQueueKey{}) != nil }

// waitInQueue blocks a write that joined a wait queue, if the caller asked to wait. A caller that gives up leaves
// the queue. A disconnected caller with a request ID can retry, so it keeps its position until its wait times out.
func (e *Executor) waitInQueue(ctx context.Context, a *admitted, response proto.Message) (proto.Message, error) {
	wait, await, leave, late := a.op.Queue(a.request, response)
	if await == nil || wait <= 0 {
		return response, nil
	}
	next, err := e.ask(context.WithValue(ctx, inQueueKey{}, true), await)
	if err == nil {
		if _, still, _, _ := a.op.Queue(a.request, next); still == nil {
			return next, nil
		}
		err = late
	}
	if isClaimGone(err) {
		return nil, err
	}
	if a.requestID() != "" && ctx.Err() != nil && !a.lostAccess(ctx) {
		return nil, stillQueued(context.Cause(ctx))
	}
	leaving, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveMax)
	defer cancel()
	_, failed := e.ask(leaving, leave)
	switch {
	case failed == nil || isClaimGone(failed):
		return nil, err
	case errors.As(failed, new(*namespaces.ElsewhereError)): // the claim has moved with its namespace
		return nil, stillQueued(failed)
	default: // the claim may still be granted before it times out
		return nil, fmt.Errorf("%w: leave the wait queue: %w", shards.ErrOutcomeUnknown, failed)
	}
}

// isClaimGone reports whether an error proves that the caller neither waits for the lock nor holds it.
func isClaimGone(err error) bool {
	return errors.Is(err, lock.ErrNoClaim) || errors.Is(err, tenancy.ErrNamespaceNotFound)
}

// stillQueued returns the error for an interrupted caller that keeps its position. It must not say that nothing was applied.
// A shutdown, an expired token or a move keeps its reason, which tells clients where or with which credential to retry.
func stillQueued(cause error) error {
	described, ok := refusal.Of(cause)
	if !ok {
		return fmt.Errorf("%w: %w", shards.ErrOutcomeUnknown, cause)
	}
	described.Advice = "the request keeps its position in the wait queue, so retry it with the same request ID, or revoke its lease"
	return fmt.Errorf("%w: %w", &described, cause)
}

// lostAccess reports whether a wait ended because its key was revoked, its address disallowed or its tenant suspended.
// It is false if the caller can retry with a fresh token.
func (a *admitted) lostAccess(ctx context.Context) bool {
	cause, p := context.Cause(ctx), a.principal
	renewable := p.Issuer != "" || !p.Expire.IsZero() && !time.Now().Before(p.Expire)
	return errors.Is(cause, tenancy.ErrTenantSuspended) || errors.As(cause, new(*tenancy.AddressError)) ||
		errors.Is(cause, tenancy.ErrUnauthenticated) && !renewable
}
