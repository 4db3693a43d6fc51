package verify

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// held is a lock or leadership acquired through the Go SDK.
type held interface {
	Token() uint64
	Fence() *flotilla.Fence
	Lost() <-chan struct{}
}

// byClient makes a claim through the Go SDK. Sometimes the caller supplies its own lease, and may then also use a short timeout.
// Otherwise, the SDK manages the lease, and may enter the wait queue more than once without the caller noticing (see
// recordEarlier).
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
		c.record(in, joins, call, lineOutput{where: gone})
		return nil
	case errors.Is(err, flotilla.ErrLockHeld), errors.Is(err, flotilla.ErrLeaseNotFound), unexplained(err) == nil:
		return c.forget(ctx, in, call, lease)
	default:
		return err
	}

	if lease == nil {
		c.recordEarlier(in, call)
	}
	c.record(in, joins, call, lineOutput{token: h.Token()})
	c.record(in, awaits, call, lineOutput{where: holding})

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
		c.record(in, leaves, call, lineOutput{done: true})
		return nil
	}
	if errors.Is(err, flotilla.ErrLeaseNotFound) || errors.Is(err, flotilla.ErrFencingTokenStale) {
		c.record(in, leaves, call, lineOutput{})
		c.recordUntil(in, ends, earliest, max(earliest, c.now()), lineOutput{})
		return nil
	}
	c.recordUntil(in, ends, min(call, earliest), Never, lineOutput{})
	return unexplained(err)
}

// recordEarlier records the additional claims that the SDK may have made, without reporting them, before the claim that got a
// token. The SDK makes a new claim with a new lease whenever an outage lasts so long that it considers its lease lost, which
// happens somewhat before the TTL ends.
func (c *contender) recordEarlier(in lineInput, call int64) {
	const outage = 10 * time.Second // roughly the shortest interval between outages
	for took := time.Duration(c.now() - call); took > clientTTL/2; took -= outage {
		earlier := in
		earlier.claim = int(c.claims.Add(1))
		c.record(earlier, joins, call, lineOutput{})
		c.record(earlier, ends, call, lineOutput{})
	}
}

// acquire acquires a lock or campaigns in an election, and returns a function that releases the claim. At random, it uses the
// variant of the call that fails instead of waiting.
func (c *contender) acquire(ctx context.Context, in lineInput, lease *flotilla.Lease) (held, func(context.Context) error, error) {
	ttl := clientTTL
	if lease != nil {
		ttl = 0 // the lease has its own TTL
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

// proclaim changes a leader's value. If the outcome is unknown, it may take effect later.
func (c *contender) proclaim(ctx context.Context, in lineInput, l *flotilla.Leadership) error {
	in.value++
	call := c.now()
	err := l.Proclaim(ctx, []byte(strconv.Itoa(in.value)))
	switch stale := errors.Is(err, flotilla.ErrFencingTokenStale); {
	case err == nil, stale:
		c.record(in, proclaims, call, lineOutput{done: !stale})
	case flotilla.OutcomeUnknown(err):
		c.recordUntil(in, proclaims, call, Never, lineOutput{unknown: true})
	default:
		return unexplained(err)
	}
	return nil
}

// forget records a claim whose call failed, and which may nevertheless have been queued or granted. Such a claim lasts until its
// lease ends. If the caller owns the lease, forget revokes it, which gives the claim a known end time.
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
			pacing.Sleep(ctx, 20*time.Millisecond)
		}
		until = c.now()
	}
	c.recordUntil(in, joins, call, until, lineOutput{})
	c.recordUntil(in, ends, call, until, lineOutput{})
	return nil
}
