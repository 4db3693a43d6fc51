package lock_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/work"
)

func TestTimerGrantsALockToTheRemainingWaitersAfterTheWorkLimitIsReached(t *testing.T) {
	t.Parallel()
	n := newNamespace()
	holders := func() int {
		return len(must[*flotillav1.GetLockResponse](t, n, &flotillav1.GetLockRequest{Name: "l"}).GetLock().GetHolders())
	}
	n.acquire(t, &flotillav1.AcquireLockRequest{Name: "l", Lease: 1})
	for _, shared := range []bool{true, true, true, false, true} {
		n.acquire(t, &flotillav1.AcquireLockRequest{Name: "l", Lease: 2, Shared: shared, LineUp: true})
	}
	n.Overhead = work.EntryUnits
	n.EndLease(t, 1)
	require.Equal(t, 1, holders())
	n.Pass(t, 0)
	require.Equal(t, 3, holders())
	n.EndLease(t, 2)
	n.Pass(t, 0)
	require.Empty(t, n.Rows)
	require.Empty(t, n.Timers)
}
