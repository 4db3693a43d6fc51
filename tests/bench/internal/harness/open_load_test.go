package harness

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// runOpen makes a hundred calls per second for five seconds.
func runOpen(t *testing.T, waitingMax int, do func(context.Context) (int64, error)) (*OpenLoad, error) {
	t.Helper()
	l := &OpenLoad{Began: time.Now(), During: 5 * time.Second, WaitingMax: waitingMax}
	err := l.Run(t.Context(), func(ctx context.Context) {
		l.Each(ctx, 100, time.Second, func(ctx context.Context, _ int, due time.Duration) {
			_, _ = l.Call(ctx, RenewLease, due, do)
		})
	})
	return l, err
}

func TestOpenLoopLoadDoesNotWaitForEarlierCalls(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		// The server stalls from 2 s to 3 s, so 100 calls pile up. Allow 101, because the call that is due at 3 s may start before those
		// 100 calls return.
		l, err := runOpen(t, 101, func(context.Context) (int64, error) {
			if since := time.Since(began); since >= 2*time.Second && since < 3*time.Second {
				time.Sleep(3*time.Second - since) //nolint:forbidigo // the bubble's time
			}
			return 1, nil
		})
		require.NoError(t, err)
		require.Len(t, l.Calls, TimesDue(100, time.Second, l.During))
		require.Equal(t, 4990*time.Millisecond, l.Ended)

		stats := StatsOf(l.Calls, 0, 5*time.Second)
		require.InDelta(t, 100, stats.Reached, 0.1)
		require.Zero(t, stats.P50)
		require.Equal(t, 950*time.Millisecond, stats.P99) // a fifth of the calls are delayed, uniformly by up to a second
		require.Equal(t, time.Second, stats.P999)

		stats = StatsOf(l.Calls, 2*time.Second, 3*time.Second)
		require.Zero(t, stats.Reached, "no response arrived during the stall")
		require.Equal(t, 500*time.Millisecond, stats.P50, "latency is measured from each call's scheduled time")
	})
}

func TestOpenLoopLoadEndsWhenTooManyCallsArePending(t *testing.T) {
	t.Parallel()
	unanswered := func(ctx context.Context) (int64, error) {
		<-ctx.Done()
		return 0, ctx.Err()
	}
	synctest.Test(t, func(t *testing.T) {
		l, err := runOpen(t, 150, unanswered)
		require.ErrorIs(t, err, ErrBehind)
		require.Equal(t, 1500*time.Millisecond, l.Ended, "the load ends when the 151st call is due")
		require.NoError(t, l.Failure)
		stats := StatsOf(l.Calls, 0, time.Second)
		require.Zero(t, stats.Reached)
		require.Equal(t, time.Second, stats.P50, "a call without a response is timed until the load ends")
	})
	synctest.Test(t, func(t *testing.T) {
		l, err := runOpen(t, 1000, unanswered)
		require.ErrorIs(t, err, ErrBehind)
		require.Equal(t, l.During+AnswerGrace, l.Ended)
	})
}

func TestFailedCallsCountAsMaximumLatency(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		l, err := runOpen(t, 1, func(context.Context) (int64, error) {
			if calls++; calls%50 == 0 {
				return 0, errors.New("too many requests")
			}
			return 1, nil
		})
		require.NoError(t, err)
		require.EqualError(t, l.Failure, "renew lease: too many requests")
		stats := StatsOf(l.Calls, 0, l.During)
		require.Zero(t, stats.P50)
		require.Equal(t, Never, stats.P99)
		require.InDelta(t, 98, stats.Reached, 0.1)
	})
}

func TestOpenLoopLoadStopsOnCancellation(t *testing.T) {
	t.Parallel()
	stopped := errors.New("stopped")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(stopped)
	l := &OpenLoad{Began: time.Now(), During: time.Hour, WaitingMax: 1}
	err := l.Run(ctx, func(ctx context.Context) {
		l.Each(ctx, 1, time.Second, func(context.Context, int, time.Duration) { t.Error("called") })
	})
	require.ErrorIs(t, err, stopped)
}
