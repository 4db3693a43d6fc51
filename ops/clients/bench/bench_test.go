package bench

import (
	"context"
	"errors"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/flotillakv/flotilla/internal/pacing"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
)

func TestQuantilesAreCloseAndNeverTooLow(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		times, share := rapid.SliceOfN(rapid.Int64Range(0, int64(24*time.Hour)), 1, 200).Draw(t, "times"), rapid.Float64Range(0.01, 1).Draw(t, "share")
		var l latencies
		for _, d := range times {
			l.add(time.Duration(d))
		}
		slices.Sort(times)
		want, got := times[int(math.Ceil(share*float64(len(times))))-1], int64(l.quantile(share))
		require.GreaterOrEqual(t, got, want)
		require.LessOrEqual(t, got, want+want/128)
	})
}

// measure runs a benchmark with one caller on a fake clock. The answer function returns the latency and the error of the nth operation.
func measure(t *testing.T, cfg Config, answer func(n int) (time.Duration, error)) (result Result) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n := 0
		cfg.Callers = 1
		var err error
		result, err = New(cfg, nil, nil).Run(t.Context(), Workload{operate: func(_ *caller, ctx context.Context) error {
			n++
			took, err := answer(n)
			pacing.Sleep(ctx, took)
			return err
		}}, func(Sample) {})
		require.NoError(t, err)
	})
	return result
}

func TestStallAddsToTheLatencyOfEveryDelayedOperation(t *testing.T) {
	t.Parallel()
	stall := func(n int) (time.Duration, error) {
		if n == 1 {
			return 2 * time.Second, nil
		}
		return time.Millisecond, nil
	}
	fixed := measure(t, Config{Duration: 10 * time.Second, Rate: 100}, stall)
	require.Equal(t, 1000, fixed.Succeeded)
	require.Zero(t, fixed.Missed)
	require.Greater(t, fixed.P90, time.Second)
	require.Less(t, measure(t, Config{Duration: 10 * time.Second}, stall).P99, 2*time.Millisecond)

	slow := measure(t, Config{Duration: time.Second, Rate: 100}, func(int) (time.Duration, error) { return 100 * time.Millisecond, nil })
	require.Equal(t, []int{10, 90}, []int{slow.Succeeded, slow.Missed})
}

func TestErrorsDoNotCountAsSuccesses(t *testing.T) {
	t.Parallel()
	quota := flotillav1.Reason_REASON_QUOTA_EXCEEDED
	errs := []error{nil, &flotilla.Error{Reason: quota, RetryAfter: time.Millisecond}, &flotilla.Error{Reason: quota}, errors.New("wrong")}
	result := measure(t, Config{Duration: time.Second, Rate: 100}, func(n int) (time.Duration, error) {
		return time.Duration(1+n%4) * time.Millisecond, errs[n%4]
	})
	require.Equal(t, []int{25, 25, 50}, []int{result.Succeeded, result.Refused, result.Failed})
	require.Equal(t, time.Millisecond, result.Max)
	require.InDelta(t, 25, result.Rate(), 0.01)
	require.Equal(t, map[string]Trouble{"rate_limit": {25, true, errs[1]}, "quota_exceeded": {25, false, errs[2]}, "other": {25, false, errs[3]}}, result.Troubles)
}
