//go:build faults

package fault

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A clock step changes the wall clock, but not durations measured with the monotonic clock.
func TestClockStepChangesOnlyTheWallClock(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for _, seconds := range []int64{0, 1, 3600, -1, -86400} {
		set := step(now, seconds)
		require.Equal(t, now.UnixNano()+seconds*int64(time.Second), set.UnixNano())
		require.Equal(t, time.Duration(0), set.Sub(now))
		require.Equal(t, time.Second, set.Add(time.Second).Sub(now))
	}
}

func TestFaultSettingsAreReadFromAFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "faults.json")
	file = path
	t.Cleanup(func() { file = "" })
	require.Equal(t, settings{}, *read(path))
	require.NoError(t, os.WriteFile(path, []byte(`{"sync_delay_ms": 30, "clock_step_seconds": -7, "stale_reads": true, "unfenced_puts": true}`), 0o600))
	require.Equal(t, settings{SyncDelayMS: 30, ClockStepSeconds: -7, StaleReads: true, UnfencedPuts: true}, *read(path))
	require.Eventually(t, StaleReads, 10*time.Second, time.Millisecond)
	require.True(t, UnfencedPuts())
	before, stepped, after := time.Now(), Now(), time.Now()
	require.WithinRange(t, stepped.Round(0).Add(7*time.Second), before, after)
	began := time.Now()
	BeforeSync()
	require.GreaterOrEqual(t, time.Since(began), 30*time.Millisecond)
	require.NoError(t, os.Remove(path))
	require.Eventually(t, func() bool { return !StaleReads() }, 10*time.Second, time.Millisecond)
}
