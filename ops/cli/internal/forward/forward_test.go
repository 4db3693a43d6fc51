package forward

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/webhook"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func TestThrottleFollowsResponses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		th := newThrottle(8)
		for i, step := range []struct {
			id     uint64
			result webhook.Result
			down   bool
			wait   time.Duration
			free   int
		}{
			{1, webhook.Result{Outcome: webhook.Failed, RetryAfter: time.Hour}, false, 0, 8},
			{1, webhook.Result{Outcome: webhook.Throttled, RetryAfter: time.Minute}, false, time.Minute, 4},
			{1, webhook.Result{Outcome: webhook.Throttled, RetryAfter: time.Minute}, false, 0, 4},
			{1, webhook.Result{Outcome: webhook.NoResponse}, false, 0, 4},
			{2, webhook.Result{Outcome: webhook.NoResponse}, false, 0, 2},
			{3, webhook.Result{Outcome: webhook.Throttled}, true, probeEvery, 1},
			{4, webhook.Result{Outcome: webhook.Acked}, false, 0, 2},
			{5, webhook.Result{Outcome: webhook.Unreachable}, true, probeEvery, 1},
		} {
			start := time.Now()
			require.Equal(t, step.down, th.observe(step.id, step.result), i)
			require.Equal(t, step.free, th.await(t.Context()), i)
			require.Equal(t, step.wait, time.Since(start), i)
		}
		require.True(t, th.begin())
		require.False(t, th.begin())
	})
}

func TestAfterFailure(t *testing.T) {
	t.Parallel()
	s := &flotilla.PushSettings{BackoffMin: time.Second, BackoffMax: 4 * time.Second, RetryPeriod: 11 * time.Second}
	failed := webhook.Result{Outcome: webhook.Failed}
	for i, seconds := range []float64{1, 2, 4, 4} {
		require.InEpsilon(t, seconds, afterFailure(s, i+1, failed, false).Delay.Seconds(), 0.201)
	}
	require.Equal(t, flotilla.NackOptions{DeadLetter: true}, afterFailure(s, 5, failed, false))
	require.Equal(t, time.Second, afterFailure(s, 4, webhook.Result{Outcome: webhook.Failed, RetryAfter: time.Second}, false).Delay)
	require.Equal(t, flotilla.NackOptions{Untried: true}, afterFailure(s, 5, webhook.Result{Outcome: webhook.Unreachable}, true))
	require.True(t, afterFailure(s, 5, webhook.Result{Outcome: webhook.Throttled}, true).Untried)
}
