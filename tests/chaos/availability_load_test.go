package chaos

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"sync/atomic"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

const (
	heldTTL   = 15 * time.Second
	callEvery = 500 * time.Millisecond
)

var apiKeyPattern = regexp.MustCompile(`flk_[\w-]+`)

// A tenantLoad is an application that uses the SDK with default settings.
type tenantLoad struct {
	cluster      *degradedCluster
	name, apiKey string
	space        *flotilla.Namespace
	// This lease belongs to a client that makes no other calls, so the lease renewals themselves must detect a failure and switch to a
	// working node.
	lease *flotilla.Lease
	lock  *flotilla.Lock
	// acquired is a channel that receives the result of the call that is waiting to acquire the lock.
	acquired chan error
	// watched is a field that holds the last revision that the watch has delivered. The watch has a dedicated client that makes no other
	// calls.
	watched atomic.Uint64
}

func (c *degradedCluster) addTenant(plan string) {
	l := &tenantLoad{cluster: c, name: fmt.Sprint(plan, len(c.tenants)), acquired: make(chan error, 1)}
	l.apiKey = apiKeyPattern.FindString(c.operate("tenant", "create", l.name, "--plan", plan))
	connect := func() *flotilla.Namespace {
		client, err := l.newClient(c.APIURLs(pick(c.random, c.minority[0], c.random.IntN(len(c.Nodes)))))
		require.NoError(c.t, err)
		c.t.Cleanup(func() { _ = client.Close() })
		return client.Namespace("default")
	}
	var err error
	ctx := c.t.Context()
	l.space = connect()
	l.lease, err = connect().Leases.Hold(ctx, heldTTL, nil)
	require.NoError(c.t, err, "unavailable: grant a lease")
	l.lock, err = l.space.Locks.TryAcquire(ctx, "lock", &flotilla.AcquireOptions{TTL: heldTTL})
	require.NoError(c.t, err, "unavailable: acquire a lock")
	go func() {
		_, err := l.space.Locks.Acquire(ctx, "lock", &flotilla.AcquireOptions{TTL: heldTTL})
		l.acquired <- err
	}()
	watcher, err := l.newClient(c.APIURLs(c.minority[0]))
	require.NoError(c.t, err)
	c.t.Cleanup(func() { _ = watcher.Close() })
	go func() {
		for batch, err := range watcher.Namespace("default").KV.WatchBatches(ctx, flotilla.Prefix(""), nil) {
			if err == nil {
				l.watched.Store(batch.Revision)
			} else if ctx.Err() == nil {
				c.t.Errorf("unavailable: the watch of tenant %s: %v", l.name, err)
			}
		}
	}()
	c.tenants = append(c.tenants, l)
}

func (l *tenantLoad) newClient(urls []string) (*flotilla.Client, error) {
	return flotilla.New(flotilla.Config{URLs: urls, APIKey: l.apiKey, KeepURLOrder: true, DialContext: l.cluster.dial})
}

// run writes and reads repeatedly after a fault, and checks the tenant's lease, lock and watch. Unless the "strict" argument is true,
// calls may fail for an initial period of recoveryMax. They must then succeed for a period of observeFor.
func (l *tenantLoad) run(strict bool) error {
	var written uint64
	for began := time.Now(); time.Since(began) < recoveryMax+observeFor || written == 0; <-time.After(callEvery) {
		after := time.Since(began)
		revision, err := writeAndRead(l.cluster.t.Context(), l.space)
		if err != nil && (strict || after >= recoveryMax) {
			return fmt.Errorf("%s after the fault: %w", after, err)
		}
		written = revision
		if err := errors.Join(l.lease.Err(), l.lock.Err()); err != nil {
			return err
		}
	}
	if !poll(recoveryMax/2, func() bool { return l.watched.Load() >= written }) {
		return fmt.Errorf("the watch is at revision %d of %d", l.watched.Load(), written)
	}
	return nil
}

// callOnce makes a call with a new client, as the CLI does.
func (l *tenantLoad) callOnce(urls []string) error {
	client, err := l.newClient(urls)
	if err != nil {
		return err
	}
	defer client.Close()
	_, err = writeAndRead(l.cluster.t.Context(), client.Namespace("default"))
	return err
}

func writeAndRead(ctx context.Context, space *flotilla.Namespace) (revision uint64, err error) {
	put, err := space.KV.Put(ctx, "key", nil, nil)
	if err != nil {
		return 0, fmt.Errorf("put: %w", err)
	}
	if _, err := space.KV.Get(ctx, "key", nil); err != nil {
		return 0, fmt.Errorf("get: %w", err)
	}
	return put.Revision, nil
}

// handOverLock checks that the server still has the lease and the lock, and that the waiter gets the lock next.
func (l *tenantLoad) handOverLock() error {
	ctx := l.cluster.t.Context()
	if len(l.acquired) > 0 {
		return errors.Join(errors.New("the waiter returned while the lock was held"), <-l.acquired)
	}
	if err := errors.Join(l.lease.Err(), l.lock.Err(), l.lease.Revoke(ctx), l.lock.Release(ctx)); err != nil {
		return err
	}
	select {
	case err := <-l.acquired:
		return err
	case <-time.After(recoveryMax):
		return errors.New("the waiter does not get the released lock")
	}
}
