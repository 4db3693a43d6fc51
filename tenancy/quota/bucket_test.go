package quota_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/flotillakv/flotilla/tenancy/quota"
)

var begin = time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC)

func after(d time.Duration) time.Time { return begin.Add(d) }

func TestBucket(t *testing.T) {
	t.Parallel()
	b := quota.NewBucket(quota.Rate{PerSecond: 10, Burst: 3}, begin)
	for range 3 {
		require.True(t, b.Take(1, begin))
	}
	require.False(t, b.Take(1, begin), "the burst is spent")
	require.Equal(t, 100*time.Millisecond, b.Wait(begin))
	require.False(t, b.Take(1, after(99*time.Millisecond)))
	require.True(t, b.Take(1, after(100*time.Millisecond)))
	require.False(t, b.Take(1, after(100*time.Millisecond)))

	require.True(t, b.Full(after(time.Second)))
	require.InDelta(t, 3, b.Level(after(time.Hour)), 0, "tokens do not accumulate beyond the burst")
	require.InDelta(t, 3, b.Level(begin), 0, "no tokens are lost when the clock goes back")
}

func TestOverdrawnBucketRejectsRequestsUntilItRefills(t *testing.T) {
	t.Parallel()
	b := quota.NewBucket(quota.Rate{PerSecond: 1000, Burst: 1000}, begin)
	require.True(t, b.Take(3000, begin), "a request larger than the burst is admitted")
	require.False(t, b.Take(1, after(2*time.Second)), "later requests wait until the debt is repaid")
	require.Equal(t, time.Millisecond, b.Wait(after(2*time.Second)))
	require.True(t, b.Take(1, after(2001*time.Millisecond)))

	b.Spend(1e9, after(3*time.Second))
	require.InDelta(t, -60_000, b.Level(after(3*time.Second)), 0, "the debt is capped at one minute of tokens")
	b.Drain(5, after(3*time.Second))
	require.InDelta(t, -60_000, b.Level(after(3*time.Second)), 0, "draining a bucket that is in debt has no effect")
	b.SetLevel(7, after(3*time.Second))
	b.Drain(50, after(3*time.Second))
	require.Zero(t, b.Level(after(3*time.Second)))
}

func TestBucketHasAMinimumBurst(t *testing.T) {
	t.Parallel()
	b := quota.NewBucket(quota.Rate{PerSecond: 1}, begin)
	require.True(t, b.Take(1, begin), "a rate without a burst admits one request")
	require.False(t, b.Take(1, after(999*time.Millisecond)))
	require.True(t, b.Take(1, after(time.Second)))

	b = quota.NewBucket(quota.Rate{PerSecond: 1000, Burst: 1}, begin)
	require.InDelta(t, 200, b.Level(begin), 0, "the bucket always holds at least 200 ms of tokens")
}

func TestChangingTheRateAdjustsTheBucketLevel(t *testing.T) {
	t.Parallel()
	b := quota.NewBucket(quota.Rate{PerSecond: 10, Burst: 10}, begin)
	b.SetRate(quota.Rate{PerSecond: 100, Burst: 100}, begin)
	require.InDelta(t, 100, b.Level(begin), 0, "a full bucket stays full")
	b.Spend(50, begin)
	b.SetRate(quota.Rate{PerSecond: 10, Burst: 10}, begin)
	require.InDelta(t, 10, b.Level(begin), 0)
	b.Spend(5, begin)
	b.SetRate(quota.Rate{PerSecond: 100, Burst: 100}, begin)
	require.InDelta(t, 5, b.Level(begin), 0)
	require.InDelta(t, 15, b.Level(after(100*time.Millisecond)), 1e-9)
}

// With random requests, the total spent never exceeds the burst, plus the tokens that accrued, plus the cost of the largest request,
// which may overdraw the bucket.
func TestBucketAdmitsNoMoreThanItsRate(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		rate := quota.Rate{
			PerSecond: rapid.Uint64Range(1, 1e6).Draw(t, "rate"), Burst: rapid.Uint64Range(0, 1e6).Draw(t, "burst"),
		}
		b := quota.NewBucket(rate, begin)
		largest := rate.Over(10 * time.Second)
		now, spent, most := begin, 0.0, 0.0
		for range rapid.IntRange(1, 200).Draw(t, "requests") {
			now = now.Add(time.Duration(rapid.Int64Range(0, int64(time.Second)).Draw(t, "pause")))
			cost := rapid.Float64Range(0, largest).Draw(t, "cost")
			if b.Take(cost, now) {
				spent += cost
				most = max(most, cost)
			}
			require.LessOrEqual(t, spent, rate.Full()+rate.Over(now.Sub(begin))+most+1e-3)
		}
	})
}
