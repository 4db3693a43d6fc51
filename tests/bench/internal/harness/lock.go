package harness

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// lockLeaseTTL is the default TTL of an etcd session, and is used for both servers.
const lockLeaseTTL = 60 * time.Second

// OneLock is the contended lock of the lock-one workload. Per-caller locks must not be under this prefix, or the etcd recipe
// would treat them as its waiters.
const OneLock = "bench-lock"

func holdLease(ctx context.Context, c *Caller) (err error) {
	c.lease, err = c.target.HoldLease(ctx)
	return err
}

func endLease(ctx context.Context, c *Caller) error { return c.lease.Close(ctx) }

// lockOp acquires and releases an uncontended lock.
func lockOp(ctx context.Context, c *Caller) error {
	if err := c.lock(ctx, OneLock+"-"+strconv.Itoa(c.id), c.ownToken); err != nil {
		return err
	}
	return c.lease.Unlock(ctx)
}

// lockOneOp acquires and releases the lock that all callers share.
func lockOneOp(ctx context.Context, c *Caller) error {
	began := time.Now()
	if err := c.lock(ctx, OneLock, c.oneToken); err != nil {
		return err
	}
	c.waits = append(c.waits, time.Since(began))
	return c.lease.Unlock(ctx)
}

// lock acquires a lock and checks its fencing token against the previous token.
func (c *Caller) lock(ctx context.Context, name string, last *atomic.Uint64) error {
	token, err := c.lease.Lock(ctx, name)
	if err != nil {
		return err
	}
	if before := last.Swap(token); token <= before {
		return fmt.Errorf("lock %s was given out with the token %d after %d", name, token, before)
	}
	return nil
}

// flotillaLease implements HeldLease with a Flotilla lease.
type flotillaLease struct {
	locks *flotilla.Locks
	lease *flotilla.Lease
	held  *flotilla.Lock
}

// HoldLease implements Target.
func (t *FlotillaTarget) HoldLease(ctx context.Context) (HeldLease, error) {
	lease, err := t.Ns.Leases.Hold(ctx, lockLeaseTTL, nil)
	return &flotillaLease{locks: t.Ns.Locks, lease: lease}, err
}

func (s *flotillaLease) Lock(ctx context.Context, name string) (token uint64, err error) {
	if s.held, err = s.locks.Acquire(ctx, name, &flotilla.AcquireOptions{Lease: s.lease}); err != nil {
		return 0, err
	}
	return s.held.Token(), nil
}

func (s *flotillaLease) Unlock(ctx context.Context) error { return s.held.Release(ctx) }

func (s *flotillaLease) Close(ctx context.Context) error { return s.lease.Revoke(ctx) }

// etcdLease implements HeldLease with a session from the etcd concurrency package.
type etcdLease struct {
	session *concurrency.Session
	held    *concurrency.Mutex
}

// HoldLease starts a session that outlives the context.
func (t *EtcdTarget) HoldLease(context.Context) (HeldLease, error) {
	s, err := concurrency.NewSession(t.Client, concurrency.WithTTL(int(lockLeaseTTL/time.Second)))
	return &etcdLease{session: s}, err
}

// Lock acquires the lock. As is usual with etcd, the fencing token is the revision at which the lock was acquired.
func (s *etcdLease) Lock(ctx context.Context, name string) (token uint64, err error) {
	s.held = concurrency.NewMutex(s.session, name)
	if err := s.held.Lock(ctx); err != nil {
		return 0, err
	}
	return uint64(s.held.Header().Revision), nil
}

func (s *etcdLease) Unlock(ctx context.Context) error { return s.held.Unlock(ctx) }

func (s *etcdLease) Close(context.Context) error { return s.session.Close() }

// LeaseSettle is how long leases are kept alive before a measurement, so that their renewals are steady.
const LeaseSettle = 5 * time.Second

// LeaseTTL is the TTL of the leases that scenarios keep alive.
const LeaseTTL = 10 * time.Second

// JoinersMax limits the callers that join a wait queue or a service concurrently.
const JoinersMax = 200
