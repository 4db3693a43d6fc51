package flotilla

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The retry delay doubles up to five minutes, with 25% jitter.
func TestFailedWorkBacksOffWithJitter(t *testing.T) {
	t.Parallel()
	for failures, about := range map[int]time.Duration{
		0: time.Second, 1: time.Second, 2: 2 * time.Second, 3: 4 * time.Second, 9: 256 * time.Second, 10: 5 * time.Minute, 1 << 30: 5 * time.Minute,
	} {
		least, most := time.Hour, time.Duration(0)
		for range 1000 {
			pause := handlerBackoff(failures)
			least, most = min(least, pause), max(most, pause)
		}
		require.GreaterOrEqual(t, least, about*3/4, failures)
		require.Less(t, least, about*7/8, failures)
		require.Greater(t, most, about*9/8, failures)
		require.LessOrEqual(t, most, about*5/4, failures)
	}
}
