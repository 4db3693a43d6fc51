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
		partial[Jitter(4)], full[FullJitter(3)] = true, true
	}
	require.Equal(t, map[time.Duration]bool{2: true, 3: true, 4: true, 5: true}, partial)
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
		require.True(t, SleepOrStop(ctx.Done(), time.Second))
		require.Equal(t, 2*time.Second, time.Since(began))

		require.False(t, Sleep(ctx, time.Hour))
		require.False(t, SleepOrStop(ctx.Done(), time.Hour))
		require.False(t, Sleep(ctx, 0))
		require.False(t, SleepOrStop(ctx.Done(), 0))
		require.Equal(t, time.Minute, time.Since(began))
	})
}

func TestNextAndDelayMethodsReturnTheSameBackoff(t *testing.T) {
	t.Parallel()
	for _, b := range []Backoff{{First: 10, Max: 41}, {First: 10, Max: 5}, {First: time.Second}} {
		var delay time.Duration
		for n := range 100 {
			delay = b.Next(delay)
			require.Positive(t, delay)
			require.Equal(t, b.Delay(n), delay)
		}
	}
	require.Equal(t, 1024*time.Hour, Backoff{First: time.Hour}.Delay(10))
}

func TestBucketRefillsUntilFull(t *testing.T) {
	t.Parallel()
	var b Bucket
	now := time.Now()
	require.Zero(t, b.Spend(time.Second, now))
	require.Equal(t, time.Second, b.Spend(time.Hour, now))
	require.Equal(t, time.Hour, b.Debt(now.Add(time.Second)))

	now = now.Add(24 * time.Hour)
	require.Zero(t, b.Spend(time.Second, now))
	require.Equal(t, time.Second, b.Debt(now), "a full bucket must not accumulate more tokens")
}

func TestEvery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3500*time.Millisecond)
		defer cancel()
		began, at := time.Now(), []time.Duration{}
		for range Every(ctx, time.Second) {
			at = append(at, time.Since(began))
		}
		require.Equal(t, []time.Duration{0, time.Second, 2 * time.Second, 3 * time.Second}, at)
		require.Equal(t, 3500*time.Millisecond, time.Since(began), "it ends with its context")
	})
}
