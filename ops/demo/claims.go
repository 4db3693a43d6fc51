package demo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// onLease grants a lease, keeps it alive, and calls bind with it. If the machine stalls and the lease expires first, it retries
// with a new lease.
func (d *demo) onLease(ctx context.Context, ttl time.Duration, bind func(*flotilla.Lease) error) (*flotilla.Lease, error) {
	for began := time.Now(); ; {
		lease, err := d.ns.Leases.Hold(ctx, ttl, nil)
		if err != nil {
			return nil, err
		}
		err = bind(lease)
		if lost := isClosed(lease.Lost()) || errors.Is(err, flotilla.ErrLeaseNotFound); err == nil || !lost || time.Since(began) > patience {
			return lease, err
		}
	}
}

// leaseLeft returns a lease's remaining time, or 0 if it has expired.
func (d *demo) leaseLeft(ctx context.Context, lease *flotilla.Lease) (time.Duration, error) {
	info, err := d.ns.Leases.Get(ctx, lease.ID(), nil)
	if errors.Is(err, flotilla.ErrLeaseNotFound) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return info.RemainingTTL, nil
}

// A line tracks the holder and the wait queue of a lock or an election.
type line struct {
	name string
	// names maps lease IDs to application names.
	names map[int64]string
	info  *flotilla.LockInfo
}

func newLine(name string) *line {
	return &line{name: name, names: make(map[int64]string), info: &flotilla.LockInfo{}}
}

// join starts an application's claim, and returns once the cluster lists it. The channel receives the result of the claim.
func join[T any](ctx context.Context, d *demo, l *line, who string, claim func(context.Context, *flotilla.Lease) (T, error)) (<-chan T, error) {
	lease, err := d.ns.Leases.Hold(ctx, lastingTTL, nil)
	if err != nil {
		return nil, err
	}
	l.names[lease.ID()] = who
	got := make(chan T, 1)
	d.spawn(who, func(ctx context.Context) error {
		claimed, err := claim(ctx, lease)
		if err == nil {
			got <- claimed
		}
		return err
	})
	return got, d.until(ctx, who+" is in the wait queue", func() (bool, error) {
		err := l.refresh(ctx, d.ns)
		return slices.ContainsFunc(slices.Concat(l.info.Holders, l.info.Waiters), func(c flotilla.LockClaim) bool { return c.Lease == lease.ID() }), err
	})
}

func (l *line) refresh(ctx context.Context, ns *flotilla.Namespace) error {
	info, err := ns.Locks.Get(ctx, l.name)
	l.info = cmp.Or(info, &flotilla.LockInfo{}) // info is nil while the lock is free
	return err
}

// holder returns the name of the current lock holder or leader, or "".
func (l *line) holder() string {
	if len(l.info.Holders) == 0 {
		return ""
	}
	return l.names[l.info.Holders[0].Lease]
}

// draw shows the holder and its state in a box, followed by the waiters.
func (l *line) draw(frame style, role, state string) []string {
	if len(l.info.Holders) == 0 {
		return box(faint, thirdColumns+4, "nobody", "", "")
	}
	blocks := [][]string{box(frame, thirdColumns+4, l.holder(), fmt.Sprintf("%s, token %d", role, l.info.Holders[0].Token), state)}
	for i, waiter := range l.info.Waiters {
		blocks = append(blocks, []string{"", faint.of(" ← ")}, box(faint, 13, l.names[waiter.Lease], "waits", faint.of("number %d", i+1)))
	}
	return beside(0, blocks...)
}
