package store

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestThrottleLimitsTheCombinedRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		th := &throttle{bytesPerSecond: 1000}
		start := time.Now()
		done := make(chan struct{})
		for range 2 {
			go func() {
				for range 10 {
					_ = th.wait(500, nil)
				}
				done <- struct{}{}
			}()
		}
		<-done
		<-done
		// 20 writes of 500 bytes take 9.5 s, because each write only waits for the earlier writes.
		require.Equal(t, 9500*time.Millisecond, time.Since(start))

		<-time.After(time.Hour) // idle time does not build up credit
		require.NoError(t, th.wait(1000, nil))
		require.NoError(t, th.wait(1000, nil))
		require.Equal(t, 9500*time.Millisecond+time.Hour+time.Second, time.Since(start))
	})
}

func TestThrottleWaitEndsWhenTheStopChannelIsClosed(t *testing.T) {
	t.Parallel()
	stop := make(chan struct{})
	close(stop)
	require.ErrorIs(t, (&throttle{}).wait(1, stop), ErrStopped)
	th := &throttle{bytesPerSecond: 1}
	_ = th.wait(1<<20, nil)
	require.ErrorIs(t, th.wait(1, stop), ErrStopped)
}
