package verify

import (
	"context"
	"errors"
	"strconv"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// held is a lock or a leadership that the Go client has taken.
type held interface {
	Token() uint64
	Fence() *flotilla.Fence
	Lost() <-chan struct{}
}

// byClient makes a claim with the Go client: sometimes on a lease that the caller holds already, and
// then sometimes with little patience. On a lease of the client's own a claim may come to stand in line more
// than once, of which nobody learns.
func (c *contender) byClient(ctx context.Context, in lineInput) error {
	var lease *flotilla.Lease
	taking := ctx
	earliest := c.now() + clientTTL.Nanoseconds()
	if !in.maySilence() || c.random.IntN(2) == 0 {
		var err error
		if lease, err = c.space.Leases.Hold(ctx, clientTTL, nil); err != nil {
			return unexplained(err)
		}
		defer lease.Release()
		if c.random.IntN(3) == 0 && c.mayHurry(in) {
			var cancel context.CancelFunc
			taking, cancel = context.WithTimeout(ctx, time.Duration(c.random.Int64N(int64(300*time.Millisecond))))
			defer cancel()
		}
	}
	call := c.now()
	h, release, err := c.acquire(taking, in, lease)
	switch {
	case err == nil:
	case errors.Is(err, flotilla.ErrLockHeld) && taking.Err() == nil && !flotilla.OutcomeUnknown(err):
		c.tell(in, joins, call, lineOutput{where: gone})
		return nil
	case errors.Is(err, flotilla.ErrLockHeld), errors.Is(err, flotilla.ErrLeaseNotFound), unexplained(err) == nil:
		return c.forget(ctx, in, call, lease)
	default:
		return err
	}
	if lease == nil {
		c.tellEarlier(in, call)
	}
	c.tell(in, joins, call, lineOutput{token: h.Token()})
	c.tell(in, awaits, call, lineOutput{where: holding})
	for range 1 + c.random.IntN(3) {
		if err := c.write(ctx, in, h.Fence()); err != nil {
			return err
		}
	}
	if leads, ok := h.(*flotilla.Leadership); ok {
		if err := c.proclaim(ctx, in, leads); err != nil {
			return err
		}
	}
	if c.random.IntN(2) == 0 {
		c.believe(in, h.Lost())
	}
	call = c.now()
	err = release(ctx)
	if err == nil {
		c.tell(in, leaves, call, lineOutput{done: true})
		return nil
	}
	if errors.Is(err, flotilla.ErrLeaseNotFound) || errors.Is(err, flotilla.ErrFencingTokenStale) {
		c.tell(in, leaves, call, lineOutput{})
		c.tellUntil(in, ends, earliest, max(earliest, c.now()), lineOutput{})
		return nil
	}
	c.tellUntil(in, ends, min(call, earliest), Never, lineOutput{})
	return unexplained(err)
}

// tellEarlier notes that the client may have stood in line before it got its token: over an outage that outlasts
// its lease, or all of that but the notice, it begins anew with another one.
func (c *contender) tellEarlier(in lineInput, call int64) {
	const outage = 10 * time.Second // they hardly come faster
	for took := time.Duration(c.now() - call); took > clientTTL/2; took -= outage {
		earlier := in
		earlier.claim = int(c.claims.Add(1))
		c.tell(earlier, joins, call, lineOutput{})
		c.tell(earlier, ends, call, lineOutput{})
	}
}

// acquire takes a lock, or campaigns, and tells how it is given back. Some would not wait.
func (c *contender) acquire(ctx context.Context, in lineInput, lease *flotilla.Lease) (held, func(context.Context) error, error) {
	ttl := clientTTL
	if lease != nil {
		ttl = 0 // it has its own
	}
	if in.kind == Election {
		campaign := c.space.Elections.Campaign
		if c.random.IntN(4) == 0 {
			campaign = c.space.Elections.TryCampaign
		}
		l, err := campaign(ctx, in.name, []byte(strconv.Itoa(in.value)), &flotilla.CampaignOptions{TTL: ttl, Lease: lease})
		if err != nil {
			return nil, nil, err
		}
		return l, l.Resign, nil
	}
	opts := &flotilla.AcquireOptions{TTL: ttl, Lease: lease, Shared: in.kind == Shared && !in.alone}
	if in.kind == Counted {
		opts.Permits = permits
	}
	acquire := c.space.Locks.Acquire
	if c.random.IntN(4) == 0 {
		acquire = c.space.Locks.TryAcquire
	}
	l, err := acquire(ctx, in.name, opts)
	if err != nil {
		return nil, nil, err
	}
	return l, l.Release, nil
}

// proclaim changes a leader's value. One of unknown outcome may happen later.
func (c *contender) proclaim(ctx context.Context, in lineInput, l *flotilla.Leadership) error {
	in.value++
	call := c.now()
	err := l.Proclaim(ctx, []byte(strconv.Itoa(in.value)))
	switch stale := errors.Is(err, flotilla.ErrFencingTokenStale); {
	case err == nil, stale:
		c.tell(in, proclaims, call, lineOutput{done: !stale})
	case flotilla.OutcomeUnknown(err):
		c.tellUntil(in, proclaims, call, Never, lineOutput{unknown: true})
	default:
		return unexplained(err)
	}
	return nil
}

// forget notes that a claim may have been in line, and may even have held, of which its caller has
// learnt nothing. Nothing is left of it once its lease has ended: one of the caller's is revoked.
func (c *contender) forget(ctx context.Context, in lineInput, call int64, lease *flotilla.Lease) error {
	until := int64(Never)
	if lease != nil {
		for {
			err := lease.Revoke(ctx)
			if err == nil || errors.Is(err, flotilla.ErrLeaseNotFound) {
				break
			}
			if ctx.Err() != nil || unexplained(err) != nil {
				return err
			}
			wait(ctx, 20*time.Millisecond)
		}
		until = c.now()
	}
	c.tellUntil(in, joins, call, until, lineOutput{})
	c.tellUntil(in, ends, call, until, lineOutput{})
	return nil
}
