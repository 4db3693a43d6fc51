package flotilla

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/flotillakv/flotilla/sdk/go/internal/pacing"
)

// An administrator can force-release a claim while its lease is alive, and a restore does so after one TTL. The wait stream reports
// this, and is retried at least as often as the lease is renewed.

const (
	// lossAfter delays watching for a loss, so that briefly held claims cost nothing extra.
	lossAfter = 100 * time.Millisecond
	// lossPauseMax is the maximum retry delay, used if the server rejects or does not support the wait.
	lossPauseMax = time.Minute
)

// A loss records the server's report that a claim is no longer held.
type loss struct {
	mu sync.Mutex
	// leaving counts the in-flight transactions that may release the claim.
	leaving int
	// heard is the error to report if none of those transactions released it.
	heard error
}

// awaitLoss ends the claim when the server reports that it is lost.
func (c *claim) awaitLoss() {
	begin := time.AfterFunc(lossAfter, func() {
		ctx, cancel := c.held.context(context.Background()) //nolint:forbidigo // the claim outlives the call that took it
		defer cancel()
		for n := 1; ; n++ {
			asked := time.Now()
			pause, err := c.askForLoss(ctx, n)
			if errors.Is(err, ErrFencingTokenStale) {
				c.gone(c.lostError(err))
				return
			}
			if time.Since(asked) > awaitFor {
				n = 1 // a new failure, so reset the backoff
			}
			if pause >= time.Hour || !pacing.Sleep(ctx, pause) {
				return
			}
		}
	})
	c.held.onEnd(func(error) { begin.Stop() })
}

// askForLoss returns ErrFencingTokenStale once the claim is lost. Otherwise, it returns the delay after attempt
// n.
func (c *claim) askForLoss(ctx context.Context, n int) (pause time.Duration, err error) {
	waitRequest, err := c.ops.waitRequest(c.token, true)
	if err != nil {
		return lossPauseMax, err
	}
	_, err = c.client.waits.ask(ctx, c.leases.namespace, waitRequest, nil)
	after, again := retryable(err)
	pauseMax := min(lossPauseMax, c.lease.TTL()/3)
	switch {
	case errors.Is(err, errNoStream): // poll at the lease renewal interval instead
		_, err = (&KV{client: c.client, namespace: c.leases.namespace}).operatePacked(ctx, waitRequest)
		return c.lease.TTL() / 3, err
	case again, errors.Is(err, errStreamUnknown):
		bound := pacing.Backoff{First: lossAfter, Max: pauseMax}.Delay(n)
		return max(after, pacing.EqualJitter(bound)), err
	default:
		return pauseMax, err
	}
}

// gone ends the claim, unless an in-flight transaction may have released it.
func (c *claim) gone(why error) {
	c.loss.mu.Lock()
	defer c.loss.mu.Unlock()
	if c.loss.heard = why; c.loss.leaving == 0 {
		c.held.end(why)
	}
}

// leaving defers loss reports until the returned function is called. If the transaction releases the claim,
// call released first.
func (c *claim) leaving() (over func()) {
	c.loss.mu.Lock()
	defer c.loss.mu.Unlock()
	c.loss.leaving++
	return func() {
		c.loss.mu.Lock()
		defer c.loss.mu.Unlock()
		if c.loss.leaving--; c.loss.leaving == 0 && c.loss.heard != nil {
			c.held.end(c.loss.heard)
		}
	}
}
