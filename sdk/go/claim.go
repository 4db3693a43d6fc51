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
)

const (
	// claimTTLDefault is how long a lock outlives a holder that has died.
	claimTTLDefault = 15 * time.Second
	// joinMax is how long a line is joined with one request id. The server keeps its answers
	// for twice as long.
	joinMax = 5 * time.Minute
	// awaitFor is how long one call waits for a lock. Answers that are lost on the way are
	// found out by the next one.
	awaitFor = 15 * time.Second
	// awaitMax is when an answer to such a call is surely lost.
	awaitMax = 20 * time.Second
	// leaveMax is how long a caller who gives up is held up by telling the server.
	leaveMax = 2 * time.Second
)

// claimOptions are those that locks and elections have in common.
type claimOptions struct {
	ttl, notice time.Duration
	// atLeast is for how long others are kept out at least.
	atLeast time.Duration
	lease   *Lease
	// again says that it had a place in the line before: see lasting.
	again bool
}

// A line is how a lock or a leadership is asked for, awaited and given back. The first two
// tell whether the caller has to wait. An id names a request, so that it takes effect once. A caller joins
// patiently if it will have to wait in any case.
type line struct {
	join  func(ctx context.Context, id string, lease int64, patiently bool) (token uint64, waiting bool, err error)
	await func(ctx context.Context, token uint64, wait time.Duration) (waiting bool, err error)
	// question is what await asks, or when the token has lost what it holds.
	question func(token uint64, untilLost bool) (*anypb.Any, error)
	leave    func(ctx context.Context, id string, token uint64) error
}

// A claim is a lock or a leadership that is held.
type claim struct {
	client *Client
	leases *Leases
	name   string
	line   line
	// waits says that it is waited for, over any outage, for as long as the context lasts.
	waits bool
	opts  claimOptions
	held  *holding

	// What follows is of one place in the line. Who loses that lines up again.
	token           uint64
	joinID, leaveID string
	lease           *Lease
	// forget has the end of the lease not looked after any more.
	forget func()
	loss   loss
	// since is when it was held at the latest.
	since time.Time

	mu sync.Mutex
	// left says that it was given back.
	left bool
}

// own says that the lease has nothing else, and ends with the claim.
func (c *claim) own() bool { return c.opts.lease == nil }

// placeLostError is of a place in the line that is gone with its lease, though nobody gave it up.
type placeLostError struct{ error }

// claim joins a line, and waits until the claim is held. If it fails the place is given up.
func (c *Client) claim(ctx context.Context, leases *Leases, name string, opts claimOptions, waits bool, l line) (*claim, error) {
	if err := opts.complete(); err != nil {
		return nil, err
	}
	c.streamsTo(c.endpoints.present()) // it is known by the time that there is something to wait for
	taken := &claim{client: c, leases: leases, name: name, line: l, waits: waits, opts: opts, held: newHolding()}
	for n := 1; ; n++ {
		err := taken.stand(ctx)
		if err == nil {
			taken.since = time.Now()
			taken.forget = taken.lease.held.onEnd(taken.held.end)
			taken.awaitLoss()
			return taken, nil
		}
		taken.giveUp(ctx, err)
		lost, again := errors.AsType[placeLostError](err)
		switch {
		case !again:
			return nil, c.stopped(ctx, err)
		case !waits || !sleep(ctx, time.Now().Add(time.Hour), backoff(n)):
			return nil, c.stopped(ctx, lost.error)
		}
	}
}

// complete checks the options, and fills in what was left out.
func (o *claimOptions) complete() error {
	switch {
	case o.lease != nil && (o.ttl != 0 || o.notice != 0):
		return invalid("lease", "has a TTL of its own: leave TTL and Notice out")
	case o.ttl < 0:
		return invalid("ttl", fmt.Sprintf("cannot be negative; by default it is %v", claimTTLDefault))
	}
	o.ttl = cmp.Or(o.ttl, claimTTLDefault)
	if o.notice < 0 || o.notice > o.ttl/2 {
		return invalid("notice", fmt.Sprintf("must be 0 to %v, half of the TTL", o.ttl/2))
	}
	return o.checkLeast()
}

// invalid is the client's own: options that cannot be.
func invalid(field, message string) error {
	return &Error{
		Code: connect.CodeInvalidArgument, Reason: flotillav1.Reason_REASON_INVALID_FIELD,
		Message: field + ": " + message, Metadata: map[string]string{"field": field},
	}
}

// operate sends a request by the pipeline, and so together with others, and fills in its response unless that is nil.
func (c *Client) operate(ctx context.Context, namespace string, request, response proto.Message) error {
	return (&KV{client: c, namespace: namespace}).operate(ctx, request, response)
}

func (k *KV) operate(ctx context.Context, request, response proto.Message) error {
	packed, err := anypb.New(request)
	if err != nil {
		return err
	}
	answer, err := k.operatePacked(ctx, packed)
	if err != nil || response == nil {
		return err
	}
	return answer.UnmarshalTo(response)
}

func (k *KV) operatePacked(ctx context.Context, request *anypb.Any) (*anypb.Any, error) {
	bytes := len(request.GetValue()) + len(request.GetTypeUrl())
	result, err := k.do(ctx, &flotillav1.Operation{Operation: &flotillav1.Operation_Call{Call: request}}, bytes)
	return result.GetCall(), err
}

// stand takes a place in the line, and returns once the claim is held. The error is a
// placeLostError if another place can be taken.
func (c *claim) stand(ctx context.Context) error {
	c.token, c.joinID, c.leaveID, c.lease = 0, c.client.ids.next(), c.client.ids.next(), c.opts.lease
	if c.own() {
		err := c.outlast(ctx, func(ctx context.Context) error {
			lease, err := c.leases.grantAndHold(ctx, c.opts.ttl, c.opts.notice, nil)
			if err == nil {
				c.lease = lease
			}
			return err
		})
		if err != nil {
			return err
		}
		c.client.keeper.await(c.lease)
	}
	leased, cancel := c.lease.Context(ctx)
	defer cancel()
	err := c.get(leased)
	if err == nil && c.own() {
		err = c.makeSure(leased)
	}
	switch {
	case err == nil:
		return nil
	case c.lease.Err() != nil: // it is why nobody waits any more
		return c.placeLost(c.lease.Err())
	case errors.Is(err, ErrLeaseNotFound): // the lease does not know yet
		return c.placeLost(err)
	case c.token != 0 && errors.Is(err, ErrFencingTokenStale): // likewise, perhaps
		return c.putOut(ctx, leaseLost(c.lease.ID(), "has lost its place in the line", err))
	case c.token != 0 && ctx.Err() != nil:
		return stillHeld(c.name, ctx.Err())
	default:
		return err
	}
}

// placeLost is why a place is gone. With a lease of the caller's there is no other one.
func (c *claim) placeLost(why error) error {
	if !c.own() {
		return why
	}
	return placeLostError{why}
}

// putOut finds out whether a place ended with its lease. If not then an administrator has put
// the caller out of the line, and it does not come back.
func (c *claim) putOut(ctx context.Context, why error) error {
	err := c.outlast(ctx, func(ctx context.Context) error {
		_, err := c.leases.Get(ctx, c.lease.ID(), nil)
		return err
	})
	if errors.Is(err, ErrLeaseNotFound) {
		return c.placeLost(why)
	}
	return why
}

// get joins the line, and waits there.
func (c *claim) get(ctx context.Context) error {
	joining := ctx
	if c.waits {
		limited, cancel := context.WithTimeout(ctx, joinMax)
		defer cancel()
		joining = limited
	}
	var waiting bool
	name := lineName{c.leases.namespace, c.name}
	patiently := c.waits && c.client.inLine.has(name)
	err := c.outlast(joining, func(ctx context.Context) (err error) {
		c.token, waiting, err = c.line.join(ctx, c.joinID, c.lease.ID(), patiently)
		return err
	})
	if err != nil && ctx.Err() == nil && joining.Err() != nil {
		return c.placeLost(err) // if there is one nobody can know its token any more
	}
	if err == nil {
		c.opts.again = true
	}
	if err == nil && waiting {
		defer c.client.inLine.enter(name)()
	}
	lasts := c.client.newLasting(true)
	defer lasts.over()
	wait := awaitFor // 0 after a refusal, so that it is known at once when that is over
	for err == nil && waiting {
		if wait != 0 {
			err = c.awaitOnStream(ctx)
		}
		if wait == 0 || errors.Is(err, errNoStream) {
			err = c.client.persist(ctx, awaitMax, lasts, func(ctx context.Context) (err error) {
				if waiting, err = c.line.await(ctx, c.token, wait); err != nil {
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
		if pause, again := lasts.goesOn(err); again && c.client.rest(ctx, pause) {
			err, wait = nil, 0 // it has its place still
		}
	}
	return err
}

// outlast does something that a claim which is waited for begins with: over any outage then.
func (c *claim) outlast(ctx context.Context, do func(context.Context) error) error {
	if !c.waits {
		return do(ctx)
	}
	return c.client.persist(ctx, c.client.cfg.Timeout, c.client.newLasting(c.opts.again), do)
}

// makeSure returns once the lease is known to last, after a wait over which the server may
// have been away: from then on the holder is told of its loss in time.
func (c *claim) makeSure(ctx context.Context) error {
	for !c.client.keeper.hold(c.lease) {
		err := c.outlast(ctx, func(ctx context.Context) error {
			asked := time.Now()
			ttls, err := c.leases.KeepAlive(ctx, c.lease.ID())
			if err == nil {
				c.client.keeper.renewed(c.lease, asked, ttls[0])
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
	question, err := c.line.question(c.token, false)
	if err != nil {
		return err
	}
	_, err = c.client.waits.await(ctx, question)
	return err
}

// stillHeld is the client's own: the caller waits no longer.
func stillHeld(name string, why error) error {
	code := connect.CodeCanceled
	if errors.Is(why, context.DeadlineExceeded) {
		code = connect.CodeDeadlineExceeded
	}
	return &Error{
		Code: code, Reason: flotillav1.Reason_REASON_LOCK_HELD,
		Message: fmt.Sprintf("others held %q until the call was given up: %v", name, why), cause: why,
	}
}

// giveUp leaves the line, for a caller whose context may have ended.
func (c *claim) giveUp(ctx context.Context, why error) {
	if c.lease == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveMax)
	defer cancel()
	_, lost := errors.AsType[placeLostError](why)
	switch {
	case lost:
		c.lease.Release() // what may be left of it ends by itself
	case c.own():
		_ = c.lease.Revoke(ctx) // likewise if that fails, with all that it has
	case c.token != 0 || OutcomeUnknown(why):
		_ = c.release(ctx)
	}
}

// release gives back what is held. It returns ErrLeaseNotFound if that was lost before, and nil
// if it was released. With a lease of the caller's, which may go on for long, it is tried for as
// long as the lease is held.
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
	if until, ok := c.keepsOut(); ok && !lost {
		c.left = true
		return c.runOut(ctx, until)
	}
	err := c.leave(ctx)
	c.left = err == nil
	_, again := retryable(err)
	again = err != nil && (again || ctx.Err() != nil)
	switch {
	case c.own() && again:
		c.lease.Release()
	case c.own():
		_ = c.lease.Revoke(ctx) // it has nothing any more, and ends by itself if this fails
	case again:
		leased, cancel := c.lease.Context(context.WithoutCancel(ctx))
		go func() {
			defer cancel()
			_ = c.client.persist(leased, c.client.cfg.Timeout, c.client.newLasting(true), c.leave) // or the lease ends
		}()
	}
	if errors.Is(err, ErrFencingTokenStale) || errors.Is(err, ErrLeaseNotFound) {
		return c.taken(err)
	}
	return err
}

// taken is why a claim that was not given up is not held any more.
func (c *claim) taken(why error) error {
	return leaseLost(c.lease.ID(), "does not have it any more", why)
}

// released is release for a claim that a transaction has given back.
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
		_ = c.lease.Revoke(ctx) // it has nothing any more, and ends by itself if this fails
	}
}

// leave leaves the line. Who does not know the token, because no answer came, asks again
// first: the request is the same.
func (c *claim) leave(ctx context.Context) error {
	token := c.token
	if token == 0 {
		var err error
		if token, _, err = c.line.join(ctx, c.joinID, c.lease.ID(), false); err != nil {
			return err
		}
	}
	return c.line.leave(ctx, c.leaveID, token)
}

// fence has a write refused once the claim is not held any more.
func (c *claim) fence() *Fence { return &Fence{Lock: c.name, Token: c.token} }
