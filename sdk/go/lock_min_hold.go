package flotilla

import (
	"context"
	"fmt"
	"time"
)

// checkLeast checks AcquireOptions.AtLeast.
func (o *claimOptions) checkLeast() error {
	switch {
	case o.atLeast < 0:
		return invalid("at_least", "cannot be negative")
	case o.atLeast > 0 && o.lease != nil:
		return invalid("at_least", "cannot be combined with Lease")
	case o.atLeast > o.ttl:
		return invalid("at_least", fmt.Sprintf("cannot exceed the TTL (%v): set a TTL of %v or longer", o.ttl, o.atLeast))
	}
	return nil
}

// minHoldUntil returns the end of the minimum hold time, and whether that is in the future.
func (c *claim) minHoldUntil() (until time.Time, ok bool) {
	until = c.since.Add(c.opts.atLeast)
	return until, c.opts.atLeast > 0 && time.Now().Before(until)
}

// releaseAt schedules the release for the end of the minimum hold time. If the process exits first, the lease
// expires instead, so it is renewed once more if it would expire too early.
func (c *claim) releaseAt(ctx context.Context, until time.Time) error {
	err := error(nil)
	if c.lease.LostBy().Add(c.opts.notice).Before(until) {
		asked := time.Now()
		ttls, failed := c.leases.KeepAlive(ctx, c.lease.ID())
		if err = failed; err == nil {
			c.client.renewer.renewed(c.lease, asked, ttls[0])
			err = c.lease.Err()
		}
	}
	c.lease.Release()
	time.AfterFunc(time.Until(until), func() {
		ending, cancel := context.WithTimeout(context.WithoutCancel(ctx), leaveMax)
		defer cancel()
		_, _ = c.leases.Revoke(ending, c.lease.ID()) // on failure, the lease will expire
	})
	return err
}
