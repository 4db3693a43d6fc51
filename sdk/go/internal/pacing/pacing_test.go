package pacing

import (
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestDelayDoublesUpToMax(t *testing.T) {
	t.Parallel()
	for n, want := range map[int]time.Duration{-1: 10, 0: 10, 1: 20, 2: 40, 3: 41, 60: 41, 64: 41, math.MaxInt: 41} {
		require.Equal(t, want, Backoff{First: 10, Max: 41}.Delay(n), "n = %d", n)
	}
	require.Equal(t, time.Second, Backoff{First: time.Minute, Max: time.Second}.Delay(0))
}

func TestJitterCoversItsRange(t *testing.T) {
	t.Parallel()
	partial, full := map[time.Duration]bool{}, map[time.Duration]bool{}
	for range 1000 {
		partial[EqualJitter(4)], full[FullJitter(3)] = true, true
	}
	require.Equal(t, map[time.Duration]bool{2: true, 3: true}, partial)
	require.Equal(t, map[time.Duration]bool{0: true, 1: true, 2: true}, full)
	require.Zero(t, FullJitter(0))
}

func TestSleepEndsWhenCanceled(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		began := time.Now()
		require.True(t, Sleep(ctx, 0))
		require.True(t, Sleep(ctx, time.Second))
		require.True(t, SleepOrStop(t.Context(), ctx.Done(), time.Second))
		require.Equal(t, 2*time.Second, time.Since(began))

		require.False(t, Sleep(ctx, time.Hour))
		require.False(t, SleepOrStop(t.Context(), ctx.Done(), time.Hour))
		require.Equal(t, time.Minute, time.Since(began))
	})
}
