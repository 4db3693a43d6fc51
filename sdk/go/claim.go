package flotilla

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/sdk/go/internal/pacing"
)

const (
	// claimTTLDefault is how long a lock outlives a holder that has died.
	claimTTLDefault = 15 * time.Second
	// joinMax limits retries of a join with one request ID. The server stores responses for twice as long.
	joinMax = 5 * time.Minute
	// awaitFor is the duration of one long poll. The next poll recovers from a lost response.
	awaitFor = 15 * time.Second
	// awaitMax is the client-side timeout of a long poll.
	awaitMax = 20 * time.Second
	// leaveMax is the timeout for cleanup after a caller gives up.
	leaveMax = 2 * time.Second
)

// claimOptions contains the options shared by locks and elections.
type claimOptions struct {
	ttl, notice time.Duration
	// atLeast is the minimum hold time.
	atLeast time.Duration
	lease   *Lease
	// again is true if the caller has joined the wait queue before. See retryLoop.
	again bool
}

// claimOps contains the requests for a lock or election. join and await report whether the caller must keep
// waiting. id is the request ID. A join is deferrable if the caller would have to wait anyway.
type claimOps struct {
	join  func(ctx context.Context, id string, lease int64, deferrable bool) (token uint64, waiting bool, err error)
	await func(ctx context.Context, token uint64, wait time.Duration) (waiting bool, err error)
	// waitRequest builds the request for the wait stream, either for acquiring or for losing the claim.
	waitRequest func(token uint64, untilLost bool) (*anypb.Any, error)
	leave       func(ctx context.Context, id string, token uint64) error
}

// A claim is a lock or leadership that the client holds or is waiting for.
type claim struct {
	client *Client
	leases *Leases
	name   string
	ops    claimOps
	// waits is true if acquiring blocks until the context is done, even during outages.
	waits bool
	opts  claimOptions
	held  *holding

	// These fields describe one position in the wait queue, and are reset when the claim rejoins.
	token           uint64
	joinID, leaveID string
	lease           *Lease
	// forget removes the callback that runs when the lease ends.
	forget func()
	loss   loss
	// since is an upper bound for when the claim was acquired.
	since time.Time

	mu sync.Mutex
	// left is true once the claim has been released.
	left bool
}

// own reports whether the claim has a dedicated lease, which is revoked with it.
func (c *claim) own() bool { return c.opts.lease == nil }

// positionLostError means that a position in the wait queue was lost because its lease expired.
type positionLostError struct{ error }

// claim joins a wait queue and blocks until the claim is held. On failure, it leaves the queue.
func (c *Client) claim(ctx context.Context, leases *Leases, name string, opts claimOptions, waits bool, l claimOps) (*claim, error) {
	if err := opts.complete(); err != nil {
		return nil, err
	}
	ctx, leave := c.pending.enter(ctx)
	defer leave()
	c.streamsTo(c.endpoints.serving(leases.namespace)) // probe now, so the result is ready for the first wait
	taken := &claim{client: c, leases: leases, name: name, ops: l, waits: waits, opts: opts, held: newHolding()}
	for n := 1; ; n++ {
		err := taken.attempt(ctx)
		if err == nil {
			taken.since = time.Now()
			taken.forget = taken.lease.held.onEnd(taken.held.end)
			taken.awaitLoss()
			return taken, nil
		}
		taken.giveUp(ctx, err)
		if lost, again := errors.AsType[positionLostError](err); again {
			if waits && pacing.Sleep(ctx, backoff(n)) {
				continue
			}
			err = lost.error
		}
		if errors.Is(context.Cause(ctx), ErrClosed) {
			return nil, unreachable(ErrClosed, false)
		}
		return nil, c.stopped(ctx, err)
	}
}

// complete validates the options and applies defaults.
func (o *claimOptions) complete() error {
	switch {
	case o.lease != nil && (o.ttl != 0 || o.notice != 0):
		return invalid("lease", "cannot be combined with TTL or Notice")
	case o.ttl < 0:
		return invalid("ttl", fmt.Sprintf("cannot be negative (the default is %v)", claimTTLDefault))
	}
	o.ttl = cmp.Or(o.ttl, claimTTLDefault)
	if o.notice < 0 || o.notice > o.ttl/2 {
		return invalid("notice", fmt.Sprintf("must be between 0 and %v (half of the TTL)", o.ttl/2))
	}
	return o.checkLeast()
}

// invalid returns a client-side validation error.
func invalid(field, message string) error {
	return &Error{
		Code: connect.CodeInvalidArgument, Reason: flotillav1.Reason_REASON_INVALID_FIELD,
		Message: field + ": " + message, Metadata: map[string]string{"field": field},
	}
}

// operate sends a request through the pipeline, and decodes the result into response unless that is nil.
func (c *Client) operate(ctx context.Context, namespace string, request, response proto.Message) error {
	return (&KV{client: c, namespace: namespace}).operate(ctx, request, response)
}

func (k *KV) operate(ctx context.Context, request, response proto.Message) error {
	if err := k.client.checkServerFor(ctx, request); err != nil {
		return err
	}
	packed, err := anypb.New(request)
	if err != nil {
		return err
	}
	reply, err := k.operatePacked(ctx, packed)
	if err != nil || response == nil {
		return err
	}
	return reply.UnmarshalTo(response)
}

func (k *KV) operatePacked(ctx context.Context, request *anypb.Any) (*anypb.Any, error) {
	bytes := len(request.GetValue()) + len(request.GetTypeUrl())
	result, err := k.do(ctx, &flotillav1.Operation{Operation: &flotillav1.Operation_Call{Call: request}}, bytes)
	return result.GetCall(), err
}

// attempt makes one attempt to acquire the claim. It returns a positionLostError if the caller can rejoin.
func (c *claim) attempt(ctx context.Context) error {
	c.token, c.joinID, c.leaveID, c.lease = 0, c.client.ids.next(), c.client.ids.next(), c.opts.lease
	if c.own() {
		err := c.withRetries(ctx, func(ctx context.Context) error {
			lease, err := c.leases.grantAndHold(ctx, c.opts.ttl, c.opts.notice, nil)
			if err == nil {
				c.lease = lease
			}
			return err
		})
		if err != nil {
			return err
		}
		c.client.renewer.await(c.lease)
	}
	leased, cancel := c.lease.Context(ctx)
	defer cancel()
	err := c.get(leased)
	if err == nil && c.own() {
		err = c.confirmLease(leased)
	}
	switch {
	case err == nil:
		return nil
	case c.lease.Err() != nil: // losing the lease canceled the wait
		return c.positionLost(c.lease.Err())
	case errors.Is(err, ErrLeaseNotFound): // the renewer has not noticed yet
		return c.positionLost(err)
	case c.token != 0 && errors.Is(err, ErrFencingTokenStale): // the lease may have expired
		return c.checkRemoved(ctx, leaseLost(c.lease.ID(), "lost its position in the wait queue", err))
	case c.token != 0 && ctx.Err() != nil:
		return stillHeld(c.name, ctx.Err())
	default:
		return err
	}
}

// positionLost marks an error as recoverable by rejoining, unless the caller supplied the lease.
func (c *claim) positionLost(why error) error {
	if !c.own() {
		return why
	}
	return positionLostError{why}
}

// checkRemoved checks whether a position was lost because its lease expired. Otherwise, an administrator removed the
// waiter, and it must not rejoin.
func (c *claim) checkRemoved(ctx context.Context, why error) error {
	err := c.withRetries(ctx, func(ctx context.Context) error {
		_, err := c.leases.Get(ctx, c.lease.ID(), nil)
		return err
	})
	if errors.Is(err, ErrLeaseNotFound) {
		return c.positionLost(why)
	}
	return why
}

// get joins the wait queue and waits for the claim.
func (c *claim) get(ctx context.Context) error {
	joining := ctx
	if c.waits {
		limited, cancel := context.WithTimeout(ctx, joinMax)
		defer cancel()
		joining = limited
	}
	var waiting bool
	name := lockName{c.leases.namespace, c.name}
	deferrable := c.waits && c.client.waiterCounts.has(name)
	err := c.withRetries(joining, func(ctx context.Context) (err error) {
		c.token, waiting, err = c.ops.join(ctx, c.joinID, c.lease.ID(), deferrable)
		return err
	})
	if err != nil && ctx.Err() == nil && joining.Err() != nil {
		return c.positionLost(err) // the join may have succeeded, but its token is lost
	}
	if err == nil {
		c.opts.again = true
	}
	if err == nil && waiting {
		defer c.client.waiterCounts.enter(name)()
	}
	loop := c.client.newRetryLoop(true)
	defer loop.finish()
	wait := awaitFor // 0 after an error, to detect recovery immediately
	for err == nil && waiting {
		if wait != 0 {
			err = c.awaitOnStream(ctx)
		}
		if wait == 0 || errors.Is(err, errNoStream) {
			err = c.client.persist(ctx, awaitMax, loop, func(ctx context.Context) (err error) {
				if waiting, err = c.ops.await(ctx, c.token, wait); err != nil {
					wait = 0
					return err
				}
				wait = awaitFor
				return nil
			})
			continue
		}
		if err == nil {
			return nil
		}
		if pause, again := loop.shouldRetry(err); again && c.client.backOff(ctx, pause) {
			err, wait = nil, 0 // the position is still valid
		}
	}
	return err
}

// withRetries calls do. For a blocking claim, it retries through outages.
func (c *claim) withRetries(ctx context.Context, do func(context.Context) error) error {
	if !c.waits {
		return do(ctx)
	}
	return c.client.persist(ctx, c.client.cfg.Timeout, c.client.newRetryLoop(c.opts.again), do)
}

// confirmLease confirms that the lease is alive after a wait that may have spanned an outage. From then on, the
// holder is notified of a loss in time.
func (c *claim) confirmLease(ctx context.Context) error {
	for !c.client.renewer.hold(c.lease) {
		err := c.withRetries(ctx, func(ctx context.Context) error {
			asked := time.Now()
			ttls, err := c.leases.KeepAlive(ctx, c.lease.ID())
			if err == nil {
				c.client.renewer.renewed(c.lease, asked, ttls[0])
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *claim) awaitOnStream(ctx context.Context) error {
	waitRequest, err := c.ops.waitRequest(c.token, false)
	if err != nil {
		return err
	}
	_, err = c.client.waits.await(ctx, c.leases.namespace, waitRequest)
	return err
}

// stillHeld returns the error for a caller that stopped waiting.
func stillHeld(name string, why error) error {
	code := connect.CodeCanceled
	if errors.Is(why, context.DeadlineExceeded) {
		code = connect.CodeDeadlineExceeded
	}
	return &Error{
		Code: code, Reason: flotillav1.Reason_REASON_LOCK_HELD,
		Message: fmt.Sprintf("stopped waiting for %q, which is still held: %v", name, why), cause: why,
	}
}

// giveUp leaves the wait queue, even if ctx is done.
func (c *claim) giveUp(ctx context.Context, why error) {
	if c.lease == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveMax)
	defer cancel()
	_, lost := errors.AsType[positionLostError](why)
	switch {
	case lost:
		c.lease.Release() // if it still exists, it will expire
	case c.own():
		_ = c.lease.Revoke(ctx) // on failure, the lease will expire
	case c.token != 0 || OutcomeUnknown(why):
		_ = c.release(ctx)
	}
}

// release releases the claim, or returns ErrLeaseNotFound if it was already lost. If the caller supplied the
// lease, a failed release is retried in the background for as long as the lease is held.
func (c *claim) release(ctx context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.left {
		return nil
	}
	if c.forget != nil {
		c.forget()
	}
	lost := c.held.over()
	c.held.end(nil)
	if until, ok := c.minHoldUntil(); ok && !lost {
		c.left = true
		return c.releaseAt(ctx, until)
	}
	err := c.leave(ctx)
	c.left = err == nil
	_, again := retryable(err)
	again = err != nil && (again || ctx.Err() != nil)
	switch {
	case c.own() && again:
		c.lease.Release()
	case c.own():
		_ = c.lease.Revoke(ctx) // on failure, the lease will expire
	case again:
		leased, cancel := c.lease.Context(context.WithoutCancel(ctx))
		go func() {
			defer cancel()
			_ = c.client.persist(leased, c.client.cfg.Timeout, c.client.newRetryLoop(true), c.leave) // retried until the lease ends
		}()
	}
	if errors.Is(err, ErrFencingTokenStale) || errors.Is(err, ErrLeaseNotFound) {
		return c.lostError(err)
	}
	return err
}

// lostError returns the error for a claim that was lost without being released.
func (c *claim) lostError(why error) error {
	return leaseLost(c.lease.ID(), "no longer holds the lock", why)
}

// released cleans up after a transaction has released the claim.
func (c *claim) released(ctx context.Context) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.left {
		return
	}
	if c.forget != nil {
		c.forget()
	}
	c.held.end(nil)
	c.left = true
	if c.own() {
		_ = c.lease.Revoke(ctx) // on failure, the lease will expire
	}
}

// leave sends the release. If the join's response was lost, it first repeats the join to recover the token.
func (c *claim) leave(ctx context.Context) error {
	token := c.token
	if token == 0 {
		var err error
		if token, _, err = c.ops.join(ctx, c.joinID, c.lease.ID(), false); err != nil {
			return err
		}
	}
	return c.ops.leave(ctx, c.leaveID, token)
}

// fence returns the claim's fence.
func (c *claim) fence() *Fence { return &Fence{Lock: c.name, Token: c.token} }
