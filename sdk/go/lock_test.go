package flotilla_test

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// waitFor blocks until a lock has the given number of waiters.
func waitFor(t *testing.T, ns *flotilla.Namespace, name string, waiters int) {
	t.Helper()
	require.Eventually(t, func() bool {
		info, err := ns.Locks.Get(t.Context(), name)
		return err == nil && info != nil && info.WaiterCount == waiters
	}, time.Minute, time.Millisecond)
}

// Waiters are served in FIFO order, and a canceled waiter blocks no one.
func TestLocksAreGrantedInFIFOOrder(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("in-order")
	held, err := ns.Locks.Acquire(t.Context(), "a", nil)
	require.NoError(t, err)

	giving, giveUp := context.WithCancel(t.Context())
	gaveUp := make(chan error, 1)
	go func() {
		_, err := ns.Locks.Acquire(giving, "a", nil)
		gaveUp <- err
	}()
	waitFor(t, ns, "a", 1)
	var order []int
	var all sync.WaitGroup
	for i := range 3 {
		all.Go(func() {
			l, err := ns.Locks.Acquire(t.Context(), "a", nil)
			if err != nil {
				t.Error(err)
				return
			}
			order = append(order, i) // protected by the lock
			if err := l.Release(t.Context()); err != nil {
				t.Error(err)
			}
		})
		waitFor(t, ns, "a", i+2)
	}
	giveUp()
	err = <-gaveUp
	require.ErrorIs(t, err, context.Canceled)
	require.ErrorIs(t, err, flotilla.ErrLockHeld)
	waitFor(t, ns, "a", 3)

	late, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	_, err = ns.Locks.Acquire(late, "a", nil)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	waitFor(t, ns, "a", 3)
	_, err = ns.Locks.TryAcquire(t.Context(), "a", nil)
	require.ErrorIs(t, err, flotilla.ErrLockHeld)

	require.NoError(t, held.Release(t.Context()))
	all.Wait()
	require.Equal(t, []int{0, 1, 2}, order)
	info, err := ns.Locks.Get(t.Context(), "a")
	require.NoError(t, err)
	require.Nil(t, info)
}

func TestSharedLocksAndSemaphores(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("shared")
	for name, opts := range map[string]flotilla.AcquireOptions{"shared": {Shared: true}, "counted": {Permits: 2}} {
		for range 2 {
			_, err := ns.Locks.TryAcquire(t.Context(), name, &opts)
			require.NoError(t, err)
		}
	}
	_, err := ns.Locks.TryAcquire(t.Context(), "counted", &flotilla.AcquireOptions{Permits: 2})
	require.ErrorIs(t, err, flotilla.ErrLockHeld)
	_, err = ns.Locks.Acquire(t.Context(), "counted", &flotilla.AcquireOptions{Permits: 3})
	require.ErrorIs(t, err, flotilla.ErrLockDiffers)
	require.ErrorContains(t, err, "it is a semaphore with 2 permits")
	_, err = ns.Elections.TryCampaign(t.Context(), "shared", nil, nil)
	require.ErrorIs(t, err, flotilla.ErrLockDiffers)
	require.ErrorContains(t, err, "it is a regular lock")
	_, err = ns.Locks.TryAcquire(t.Context(), "shared", nil)
	require.ErrorIs(t, err, flotilla.ErrLockHeld)
	for _, wrong := range []flotilla.AcquireOptions{{Permits: -1}, {Permits: 1001}, {Permits: 2, Shared: true}, {Notice: 8 * time.Second}, {TTL: -1}} {
		_, err = ns.Locks.Acquire(t.Context(), "b", &wrong)
		require.ErrorIs(t, err, flotilla.ErrInvalid, "%+v", wrong)
	}
	_, err = ns.Locks.Acquire(t.Context(), "b", &flotilla.AcquireOptions{TTL: -time.Second})
	require.ErrorIs(t, err, flotilla.ErrInvalid)
	require.ErrorContains(t, err, "ttl: ")
	left := 0
	for id, err := range ns.Leases.List(t.Context()) {
		require.NoError(t, err)
		require.Positive(t, id)
		left++
	}
	require.Equal(t, 4, left, "rejected attempts do not leak leases")
}

// Two locks can share a lease. Releasing one lock affects neither the lease nor the other lock. If the lease is lost, its locks are lost
// too.
func TestLocksCanShareTheCallersLease(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("callers-lease")
	lease, err := ns.Leases.Hold(t.Context(), 10*time.Second, nil)
	require.NoError(t, err)
	opts := &flotilla.AcquireOptions{Lease: lease}
	one, err := ns.Locks.Acquire(t.Context(), "a", opts)
	require.NoError(t, err)
	other, err := ns.Locks.Acquire(t.Context(), "b", opts)
	require.NoError(t, err)
	_, err = ns.Locks.TryAcquire(t.Context(), "a", opts)
	require.ErrorIs(t, err, flotilla.ErrLockHeld, "two tasks on one lease keep each other out")

	require.NoError(t, one.Release(t.Context()))
	<-one.Lost()
	require.NoError(t, one.Err())
	require.NoError(t, one.Release(t.Context()), "it is released already")
	select {
	case <-other.Lost():
		t.Fatal("the other lock is lost")
	case <-lease.Lost():
		t.Fatal("the lease is lost")
	default:
	}
	waiting := make(chan error, 1)
	go func() {
		_, err := ns.Locks.Acquire(t.Context(), "b", opts)
		waiting <- err
	}()
	waitFor(t, ns, "b", 1)
	_, err = ns.Leases.Revoke(t.Context(), lease.ID()) // simulate expiration
	require.NoError(t, err)
	require.ErrorIs(t, <-waiting, flotilla.ErrLeaseNotFound, "a waiter that uses the lease gets an error")
	<-other.Lost()
	require.ErrorIs(t, other.Err(), flotilla.ErrLeaseNotFound)
}

// The Release method is idempotent, and returns an error if the lock was lost. This holds whether the lock has its own lease or uses the
// caller's.
func TestReleaseReportsALostLock(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("release")
	lease, err := ns.Leases.Hold(t.Context(), time.Minute, nil)
	require.NoError(t, err)
	for name, opts := range map[string]*flotilla.AcquireOptions{"own lease": nil, "the caller's": {Lease: lease}} {
		held, err := ns.Locks.Acquire(t.Context(), name, opts)
		require.NoError(t, err)
		require.NoError(t, held.Release(t.Context()), name)
		require.NoError(t, held.Release(t.Context()), "%s: it is released already", name)

		held, err = ns.Locks.Acquire(t.Context(), name, opts)
		require.NoError(t, err)
		_, err = ns.Locks.ForceRelease(t.Context(), name, nil)
		require.NoError(t, err)
		for range 2 {
			require.ErrorIs(t, held.Release(t.Context()), flotilla.ErrLeaseNotFound, "%s: it was taken away", name)
		}
		leads, err := ns.Elections.Campaign(t.Context(), name, nil, &flotilla.CampaignOptions{Lease: lease})
		require.NoError(t, err)
		_, err = ns.Locks.ForceRelease(t.Context(), name, nil)
		require.NoError(t, err)
		require.ErrorIs(t, leads.Resign(t.Context()), flotilla.ErrLeaseNotFound, name)
	}
	for id, err := range ns.Leases.List(t.Context()) {
		require.NoError(t, err)
		require.Equal(t, lease.ID(), id, "the leases that the locks created were revoked")
	}
}

// A waiter that is forcibly removed gets an error. A waiter whose lease has expired rejoins the wait queue.
func TestWaiterThatIsRemovedFromALockGetsAnError(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("put-out")
	held, err := ns.Locks.Acquire(t.Context(), "a", nil)
	require.NoError(t, err)
	type outcome struct {
		lock *flotilla.Lock
		err  error
	}
	waiting := make(chan outcome, 1)
	go func() {
		lock, err := ns.Locks.Acquire(t.Context(), "a", nil)
		waiting <- outcome{lock, err}
	}()
	first := func(than uint64) (waiter flotilla.LockClaim) {
		t.Helper()
		require.Eventually(t, func() bool {
			info, err := ns.Locks.Get(t.Context(), "a")
			if err != nil || info == nil || len(info.Waiters) != 1 {
				return false
			}
			waiter = info.Waiters[0]
			return waiter.Token > than
		}, time.Minute, time.Millisecond)
		return waiter
	}
	before := first(0)
	_, err = ns.Leases.Revoke(t.Context(), before.Lease) // simulates expiration
	require.NoError(t, err)
	again := first(before.Token)
	_, err = ns.Locks.ForceRelease(t.Context(), "a", &flotilla.ForceReleaseOptions{Token: again.Token})
	require.NoError(t, err)
	got := <-waiting
	require.ErrorIs(t, got.err, flotilla.ErrLeaseNotFound)
	require.NoError(t, held.Release(t.Context()))
}

// onTheWay intercepts a client's requests.
type onTheWay func(*http.Request) (*http.Response, error)

func (do onTheWay) Do(req *http.Request) (*http.Response, error) { return do(req) }

// A caller that joins a lock's wait queue gets a new lease if its first lease has expired. A non-blocking attempt to acquire the lock
// returns within its timeout.
func TestJoiningAWaitQueue(t *testing.T) {
	t.Parallel()
	ns, server := wholeNamespace("joining"), newCutter()
	with := func(timeout time.Duration, way onTheWay) *flotilla.Locks {
		client, err := flotilla.New(flotilla.Config{URL: exampleNode.URL, APIKey: exampleNode.APIKey, HTTPClient: way, Timeout: timeout})
		require.NoError(t, err)
		t.Cleanup(func() { _ = client.Close() })
		return client.Namespace("joining").Locks
	}
	granted := 0
	locks := with(30*time.Second, func(req *http.Request) (*http.Response, error) {
		response, err := server.Do(req)
		if strings.HasSuffix(req.URL.Path, "/GrantLease") {
			if granted++; granted == 1 {
				for id, err := range ns.Leases.List(req.Context()) {
					if err != nil {
						return nil, err
					}
					_, _ = ns.Leases.Revoke(req.Context(), id)
				}
			}
		}
		return response, err
	})
	lock, err := locks.Acquire(t.Context(), "a", nil)
	require.NoError(t, err)
	require.Equal(t, 2, granted)
	require.NoError(t, lock.Release(t.Context()))

	gone := with(time.Minute, func(*http.Request) (*http.Response, error) { return nil, errors.New("nobody is there") })
	late, cancel := context.WithTimeout(t.Context(), 40*time.Millisecond) // too short for a second attempt
	defer cancel()
	_, gaveUp := gone.Acquire(late, "a", nil)
	require.ErrorIs(t, gaveUp, context.DeadlineExceeded, "the last attempt's error must not hide the deadline")

	silent := with(time.Second, func(req *http.Request) (*http.Response, error) {
		if strings.Contains(req.URL.Path, "KVService") { // joins use the pipeline
			<-req.Context().Done()
			return nil, req.Context().Err()
		}
		return server.Do(req)
	})
	tried := make(chan error, 1)
	go func() {
		_, err := silent.TryAcquire(t.Context(), "a", nil)
		tried <- err
	}()
	select {
	case err := <-tried:
		require.ErrorIs(t, err, context.DeadlineExceeded)
	case <-time.After(time.Minute):
		require.Fail(t, "TryAcquire did not return")
	}
}

// When a leader loses its lease, the Lead method cancels the callback's context and campaigns again.
func TestElectionLeaderCampaignsAgainAfterLosingItsLease(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("lead-again")
	done := errors.New("done")
	var tokens []uint64
	err := ns.Elections.Lead(t.Context(), "e", []byte("one"), &flotilla.CampaignOptions{TTL: 15 * time.Second},
		func(ctx context.Context, l *flotilla.Leadership) error {
			tokens = append(tokens, l.Token())
			if len(tokens) == 2 {
				return done
			}
			leader, err := ns.Elections.Leader(ctx, "e")
			if err != nil {
				return err
			}
			if _, err := ns.Leases.Revoke(ctx, leader.Lease); err != nil {
				return err
			}
			<-ctx.Done()
			return context.Cause(ctx)
		})
	require.ErrorIs(t, err, done)
	require.Len(t, tokens, 2)
	require.Greater(t, tokens[1], tokens[0])
	leader, err := ns.Elections.Leader(t.Context(), "e")
	require.NoError(t, err)
	require.Zero(t, leader, "it has resigned")
}

// Clients that observe an election see each change exactly once.
func TestElectionObserversSeeEachChangeOnce(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("observe")
	var leads *flotilla.Leadership
	var seen []string
	steps := []func() error{
		func() (err error) {
			leads, err = ns.Elections.Campaign(t.Context(), "e", []byte("one"), nil)
			return err
		},
		func() error { return leads.Proclaim(t.Context(), []byte("uno")) },
		func() error { return leads.Resign(t.Context()) },
	}
	for leader, err := range ns.Elections.Observe(t.Context(), "e") {
		require.NoError(t, err)
		seen = append(seen, string(leader.Value))
		require.Equal(t, len(leader.Value) > 0, leader.Token > 0)
		if len(steps) == 0 {
			break
		}
		require.NoError(t, steps[0]())
		steps = steps[1:]
	}
	require.Equal(t, []string{"", "one", "uno", ""}, seen)
	require.ErrorIs(t, leads.Proclaim(t.Context(), nil), flotilla.ErrFencingTokenStale)

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var last error
	for _, err := range ns.Elections.Observe(ctx, "e") {
		last = err
		cancel()
	}
	require.ErrorIs(t, last, context.Canceled)
}

// Lock holders learn of a forced release immediately, although their leases are still alive.
func TestLockHoldersDetectAForcedRelease(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("forced")
	lease, err := ns.Leases.Hold(t.Context(), 10*time.Minute, nil)
	require.NoError(t, err)
	for name, opts := range map[string]flotilla.AcquireOptions{
		"alone": {TTL: 10 * time.Minute}, "shared": {Shared: true, TTL: 10 * time.Minute}, "counted": {Permits: 3, TTL: 10 * time.Minute}, "with others": {Lease: lease, Permits: 3},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			holders := 1
			if opts.Shared || opts.Permits > 0 {
				holders = 3
			}
			var held []*flotilla.Lock
			for range holders {
				one, err := ns.Locks.TryAcquire(t.Context(), name, &opts)
				require.NoError(t, err)
				held = append(held, one)
			}
			out := held[len(held)/2]
			working, cancel := out.Context(t.Context())
			defer cancel()
			_, err := ns.Locks.ForceRelease(t.Context(), name, &flotilla.ForceReleaseOptions{Token: out.Token()})
			require.NoError(t, err)
			<-out.Lost()
			<-working.Done()
			require.ErrorIs(t, out.Err(), flotilla.ErrLeaseNotFound)
			require.ErrorIs(t, context.Cause(working), flotilla.ErrLeaseNotFound)
			require.ErrorIs(t, out.Release(t.Context()), flotilla.ErrLeaseNotFound)
			for _, one := range held {
				if one != out {
					require.NoError(t, one.Release(t.Context()), "the other holders keep the lock")
					require.NoError(t, one.Err())
				}
			}
		})
	}
	t.Run("leaders", func(t *testing.T) {
		t.Parallel()
		var terms []uint64
		err := ns.Elections.Lead(t.Context(), "leader", nil, &flotilla.CampaignOptions{TTL: 10 * time.Minute}, func(ctx context.Context, l *flotilla.Leadership) error {
			if terms = append(terms, l.Token()); len(terms) == 2 {
				return nil
			}
			_, err := ns.Locks.ForceRelease(ctx, "leader", nil)
			<-ctx.Done()
			return err
		})
		require.NoError(t, err)
		require.Len(t, terms, 2, "a deposed leader campaigns again")
	})
}

// A forced release of a lock is also detected after a stream failure, and by a client that cannot use streams.
func TestForcedReleaseIsDetectedOnAnyTransport(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("forced-way")
	take := func(name string, client connect.HTTPClient, ttl time.Duration) *flotilla.Lock {
		far, err := flotilla.New(flotilla.Config{URL: exampleNode.URL, APIKey: exampleNode.APIKey, HTTPClient: client})
		require.NoError(t, err)
		t.Cleanup(func() { _ = far.Close() })
		held, err := far.Namespace("forced-way").Locks.Acquire(t.Context(), name, &flotilla.AcquireOptions{TTL: ttl})
		require.NoError(t, err)
		return held
	}
	way := newCutter()
	cut := take("cut", way, 10*time.Minute)
	require.Eventually(t, func() bool { return way.streams.Load() >= 1 }, time.Minute, time.Millisecond)
	way.cut()
	old := take("old", &http.Client{Transport: &http.Transport{}}, 15*time.Second)
	for _, held := range []*flotilla.Lock{cut, old} {
		_, err := ns.Locks.ForceRelease(t.Context(), held.Name(), nil)
		require.NoError(t, err)
		<-held.Lost()
		require.ErrorIs(t, held.Err(), flotilla.ErrLeaseNotFound)
	}
}
