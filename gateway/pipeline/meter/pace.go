package meter

import (
	"context"
	"fmt"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/tenancy"
)

const (
	// paceMax is the longest pause between two attempts of a waiting caller.
	paceMax = time.Second
	// overtakenMax protects the first caller in a wait queue from starvation, because new requests do not queue and can take the
	// tokens first. The caller waits at most this long beyond its first suggested retry delay. It then proceeds, and its bytes
	// become debt.
	overtakenMax = 200 * time.Millisecond
)

// wait blocks until the tenant can afford the given number of bytes, and then charges them. It fails only if ctx is done. Callers
// wait in a queue, and only the first caller in the queue polls for tokens. Each class has one queue for small amounts and one
// for large amounts.
func (t *Tenant) wait(ctx context.Context, class Class, bytes int) error {
	if t == nil {
		return nil
	}
	turn, poll := t.throttling().bulkTurn[class], paceMax
	if class != Bulk && bytes <= SmallBytesMax {
		// Callers with small amounts poll more often, because the reserve for small traffic can refill before the tenant's
		// debt is paid.
		turn, poll = t.throttling().smallTurn[class], tick
	}

	select {
	case turn <- struct{}{}:
		defer func() { <-turn }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	var due time.Time
	for {
		t.touch()
		_, rejection := t.spend(Request{Class: class, Bytes: bytes})
		switch {
		case rejection == nil:
			return nil
		case due.IsZero():
			due = time.Now().Add(rejection.RetryAfter + overtakenMax)
		case !time.Now().Before(due):
			// The debt that existed when this caller began to poll has been paid by now, so the caller may proceed. Its bytes
			// become new debt that the next caller has to wait for, so the rate still holds.
			t.owe(bytes)
			return nil
		}
		if !pacing.Sleep(ctx, min(rejection.RetryAfter, poll, time.Until(due))) {
			return context.Cause(ctx)
		}
	}
}

// spendOrWait charges the given number of bytes, and waits for tokens if necessary. If ctx is done first, the returned error
// wraps both a *tenancy.QuotaError and the context's cause.
func (p payer) spendOrWait(ctx context.Context, class Class, bytes int) error {
	_, rejection := p.spend(Request{Class: class, Bytes: bytes})
	if rejection == nil {
		return nil
	}
	if err := p.wait(ctx, class, bytes); err != nil {
		return fmt.Errorf("wait for the byte rate: %w: %w", rejection, err)
	}
	return nil
}

// Pace waits until a principal's tenant is no longer over its byte rate. Call it before reading the next part of a response.
func (m *Meter) Pace(ctx context.Context, p *tenancy.Principal) error {
	by, err := m.payerOf(p)
	if by.tenant == nil {
		return err
	}
	call := callFrom(ctx)
	if call == nil {
		return by.spendOrWait(ctx, Bulk, 0)
	}
	// Charge a deposit in advance. A part of a response is charged only after it has been read, so without a deposit all waiting
	// calls would continue at once.
	if err := by.spendOrWait(ctx, Bulk, SmallBytesMax-int(call.deposit.Load())); err != nil {
		return err
	}
	call.deposit.Store(SmallBytesMax)
	call.state.Store(callAdmitted)
	return nil
}

// Readmit keeps trying to admit one request that Admit has rejected. If that does not succeed within the given duration, it
// returns the last rejection. If ctx is done first, it returns the context's cause. The retries are not counted as further
// rejections. The caller must limit how many requests wait in Readmit.
func (m *Meter) Readmit(ctx context.Context, p *tenancy.Principal, refused *tenancy.QuotaError, wait time.Duration) error {
	by, err := m.payerOf(p)
	if err != nil {
		return err
	}
	var over overRate
	for began := time.Now(); refused != nil; over, refused = by.try(Request{Class: Read, Count: 1}) {
		waited := time.Since(began)
		if waited >= wait {
			return refused
		}
		// The jitter grows with the wait, so that many waiting requests neither retry together nor poll rapidly.
		pause := min(refused.RetryAfter, paceMax) + pacing.FullJitter(waited/8+1)
		if !pacing.Sleep(ctx, min(pause, wait-waited)) {
			return fmt.Errorf("wait for the rate limit: %w", context.Cause(ctx))
		}
	}
	callFrom(ctx).admit(Read, over.either())
	return nil
}
