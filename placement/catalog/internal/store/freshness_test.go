package store

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestWatchIsNotReportedAsStalledWhileTheTopologyIsLoading(t *testing.T) {
	now := time.Now()
	var f Freshness
	f.init(time.Second, func() time.Time { return now })
	f.SetLoading(true)
	f.Succeeded(0, 7)
	now = now.Add(6 * stallTimeout)
	require.False(t, f.Stalled())

	f.SetLoading(false)
	require.False(t, f.Stalled(), "the watch has had no time to deliver its events")
	now = now.Add(stallTimeout)
	require.True(t, f.Stalled())
}

// The Failed and Succeeded methods return true when a change in the system shard's reachability should be reported. Failures during
// startup and the first success do not count as changes.
func TestSystemShardOutagesAreReportedOnlyAfterTheFirstSuccess(t *testing.T) {
	t.Parallel()
	for _, reached := range []time.Duration{0, time.Second} {
		tr := &Freshness{}
		tr.init(time.Minute, time.Now)
		if reached > 0 {
			require.False(t, tr.Failed(0), "the shard has never been reachable")
			require.True(t, tr.Unreachable.Load())
		}
		require.False(t, tr.Succeeded(reached, 1), "the first success is not a recovery")
		require.True(t, tr.Failed(2*time.Second))
		require.False(t, tr.Failed(3*time.Second), "the outage was already reported")
		require.True(t, tr.Succeeded(4*time.Second, 1))
	}
}
