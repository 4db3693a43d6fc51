package meter

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/flotillakv/flotilla/tenancy"
)

// paceMax is how long a paced answer waits before it looks again.
const paceMax = time.Second

// pace waits until the tenant owes no bytes.
func (t *Tenant) pace(ctx context.Context) error {
	for {
		err := t.Admit(0, 0)
		refused, ok := errors.AsType[*tenancy.QuotaError](err)
		if !ok {
			return err
		}
		timer := time.NewTimer(min(refused.RetryAfter, paceMax))
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return fmt.Errorf("wait for bytes: %w: %w", refused, context.Cause(ctx))
		}
	}
}

// Readmit keeps trying to admit one request that Admit has rejected, for up to wait. It returns the last rejection, or the cause of
// ctx. The retries are not counted as further rejections. The caller must bound how many requests wait.
func (m *Meter) Readmit(ctx context.Context, p *tenancy.Principal, refused *tenancy.QuotaError, wait time.Duration) error {
	t, err := m.Tenant(p)
	if err != nil {
		return err
	}
	for began := time.Now(); refused != nil; refused = t.try(1, 0) {
		waited := time.Since(began)
		if waited >= wait {
			return refused
		}
		// The jitter grows with the wait, so that many waiting requests neither retry together nor poll rapidly.
		pause := min(refused.RetryAfter, paceMax) + rand.N(waited/8+1) //nolint:gosec // jitter
		select {
		case <-time.After(min(pause, wait-waited)):
		case <-ctx.Done():
			return fmt.Errorf("wait for the rate limit: %w", context.Cause(ctx))
		}
	}
	if call := callFrom(ctx); call != nil {
		call.admitted.Store(true)
	}
	return nil
}
