package roundtrip

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestIntervalDerivedFromTheRoundTripTimeIsZeroOnFastNetworks(t *testing.T) {
	t.Parallel()
	require.Zero(t, Interval(0, 10))
	require.Zero(t, Interval(3*time.Millisecond, 10))
	require.Equal(t, intervalMin, Interval(10*time.Millisecond, 10))
	require.Equal(t, 6*time.Millisecond, Interval(60*time.Millisecond, 10))
}

func TestMinimumRoundTripTimeIgnoresBriefDelays(t *testing.T) {
	t.Parallel()
	var f Floor
	now := time.Unix(1000, 0)
	require.Zero(t, f.Value(now))
	f.Observe(time.Second, now)
	f.Observe(time.Millisecond, now)
	for range 2 * window / time.Second {
		require.Equal(t, time.Millisecond, f.Value(now))
		now = now.Add(time.Second)
		f.Observe(60*time.Millisecond, now)
	}
	require.Equal(t, 60*time.Millisecond, f.Value(now))
	require.Zero(t, f.Value(now.Add(2*window)), "old measurements expire")
}
