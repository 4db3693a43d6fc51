package flotilla_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

// The minimum hold time applies even if the holder releases early or exits.
func TestLocksHonorTheMinimumHoldTime(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("least")
	const least = 8 * time.Second // long enough to release the lock and try to acquire it again
	for name, gone := range map[string]bool{"released": false, "its process has ended": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			client, err := flotilla.New(flotilla.Config{URL: exampleNode.URL, APIKey: exampleNode.APIKey})
			require.NoError(t, err)
			defer client.Close()
			began := time.Now()
			lock, err := client.Namespace("least").Locks.TryAcquire(t.Context(), name, &flotilla.AcquireOptions{AtLeast: least, TTL: 10 * time.Second})
			require.NoError(t, err)
			require.NoError(t, lock.Release(t.Context()))
			require.NoError(t, lock.Release(t.Context()))
			<-lock.Lost()
			require.NoError(t, lock.Err())
			if gone {
				require.NoError(t, client.Close())
			}
			_, err = ns.Locks.TryAcquire(t.Context(), name, nil)
			require.ErrorIs(t, err, flotilla.ErrLockHeld)
			next, err := ns.Locks.Acquire(t.Context(), name, nil)
			require.NoError(t, err)
			require.GreaterOrEqual(t, time.Since(began), least)
			require.NoError(t, next.Release(t.Context()))
		})
	}
	t.Run("held for longer", func(t *testing.T) {
		t.Parallel()
		lock, err := ns.Locks.Acquire(t.Context(), "longer", &flotilla.AcquireOptions{AtLeast: time.Millisecond})
		require.NoError(t, err)
		<-time.After(time.Millisecond)
		require.NoError(t, lock.Release(t.Context()))
		next, err := ns.Locks.TryAcquire(t.Context(), "longer", nil)
		require.NoError(t, err, "it is free at once")
		require.NoError(t, next.Release(t.Context()))
	})
}

func TestMinimumHoldTimeIsValidated(t *testing.T) {
	t.Parallel()
	ns := wholeNamespace("least-checked")
	held, err := ns.Leases.Hold(t.Context(), time.Minute, nil)
	require.NoError(t, err)
	for told, opts := range map[string]*flotilla.AcquireOptions{
		"negative":          {AtLeast: -1},
		"set a TTL of 1m0s": {AtLeast: time.Minute},
		"the TTL (5s)":      {AtLeast: 6 * time.Second, TTL: 5 * time.Second},
		"with Lease":        {AtLeast: time.Second, Lease: held},
	} {
		_, err := ns.Locks.TryAcquire(t.Context(), "l", opts)
		require.ErrorIs(t, err, flotilla.ErrInvalid)
		require.ErrorContains(t, err, told)
	}
	lock, err := ns.Locks.TryAcquire(t.Context(), "l", nil)
	require.NoError(t, err, "nothing has changed")
	require.NoError(t, lock.Release(t.Context()))
}
