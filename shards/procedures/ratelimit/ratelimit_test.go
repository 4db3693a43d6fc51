package ratelimit_test

import (
	"fmt"
	"math"
	"math/big"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	"pgregory.net/rapid"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedures/ratelimit"
	"github.com/flotillakv/flotilla/shards/proceduretest"
	"github.com/flotillakv/flotilla/shards/work"
)

const year = 366 * 24 * time.Hour

type namespace struct {
	*proceduretest.Namespace
	t proceduretest.T
}

func newNamespace(t proceduretest.T) namespace {
	return namespace{proceduretest.New(ratelimit.ID), t}
}

func (n namespace) check(l *flotillav1.RateLimit) *flotillav1.RateLimitResult {
	return proceduretest.Must[*flotillav1.CheckRateLimitResponse](n.t, n.Namespace, &flotillav1.CheckRateLimitRequest{Limit: l}).GetResult()
}

func (n namespace) get(l *flotillav1.RateLimit) *flotillav1.RateLimitResult {
	return proceduretest.Must[*flotillav1.GetRateLimitResponse](n.t, n.Namespace, &flotillav1.GetRateLimitRequest{Limit: l}).GetResult()
}

func (n namespace) refund(l *flotillav1.RateLimit) *flotillav1.RateLimitResult {
	return proceduretest.Must[*flotillav1.RefundRateLimitResponse](n.t, n.Namespace, &flotillav1.RefundRateLimitRequest{Limit: l}).GetResult()
}

func (n namespace) reset(name string) {
	proceduretest.Must[*flotillav1.ResetRateLimitResponse](n.t, n.Namespace, &flotillav1.ResetRateLimitRequest{Name: name})
}

func (n namespace) requireEmpty() {
	n.t.Helper()
	require.Empty(n.t, n.Rows)
	require.Empty(n.t, n.Timers)
}

func limit(rate uint32, period time.Duration, burst, cost uint32) *flotillav1.RateLimit {
	return &flotillav1.RateLimit{Name: "a", Rate: rate, Period: durationpb.New(period), Burst: burst, Cost: cost}
}

func show(r *flotillav1.RateLimitResult) string {
	return fmt.Sprintf("%t, %d left, retry %s, reset %s", r.GetAllowed(), r.GetRemaining(), r.GetRetryAfter().AsDuration(), r.GetResetAfter().AsDuration())
}

func TestRateOfOneAllowsOneCheckPerSecond(t *testing.T) {
	n, l := newNamespace(t), &flotillav1.RateLimit{Name: "a", Rate: 1}
	require.Equal(t, "true, 1 left, retry 0s, reset 0s", show(n.get(l)))
	require.Equal(t, "true, 0 left, retry 0s, reset 1s", show(n.check(l)))
	n.Pass(t, 999)
	require.Equal(t, "false, 0 left, retry 1ms, reset 1ms", show(n.check(l)))
	require.Zero(t, n.Cost.WrittenBytes)
	n.Pass(t, 1)
	n.requireEmpty()
	require.True(t, n.check(l).GetAllowed())
}

func TestCheckWithoutTheWritePermissionCannotRefillABucket(t *testing.T) {
	n, hourly, huge := newNamespace(t), limit(1, time.Hour, 10, 1), limit(math.MaxUint32, time.Hour, 100, 1)
	n.NoWrite = true
	n.check(limit(1, time.Hour, 10, 10))
	n.Pass(t, 1000)
	require.Equal(t, "true, 89 left, retry 0s, reset 9h59m59s", show(n.check(huge)))
	n.Pass(t, 1000)
	require.False(t, n.check(hourly).GetAllowed())

	faster := limit(3600, time.Hour, 10, 1)
	denied := n.check(faster)
	require.False(t, denied.GetAllowed())
	n.Pass(t, uint64(denied.GetRetryAfter().AsDuration().Milliseconds()))
	require.True(t, n.check(faster).GetAllowed(), "the denial reported when to retry")

	n.NoWrite = false
	n.check(huge)
	n.Pass(t, 1)
	require.Equal(t, "true, 9 left, retry 0s, reset 1h0m0s", show(n.check(hourly)), "the write permission allows any rate")
}

// A caller without the write permission gets the same results as one with it, as long as its limit does not change. Whatever limits
// it passes, the bucket is full no sooner than it would be without its checks.
func TestChecksWithoutTheWritePermissionOnlyTakeTokens(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		period := time.Duration(rapid.Int64Range(1e6, 1e10).Draw(t, "period"))
		draw := func() *flotillav1.RateLimit {
			return limit(rapid.Uint32Range(1, 1000).Draw(t, "rate"), period, rapid.Uint32Range(5, 50).Draw(t, "burst"), rapid.Uint32Range(1, 5).Draw(t, "cost"))
		}
		l, writer, checker, disturbed := draw(), newNamespace(t), newNamespace(t), newNamespace(t)
		checker.NoWrite, disturbed.NoWrite = true, true
		pass := func() {
			ms := rapid.Uint64Range(0, 300).Draw(t, "ms")
			for _, n := range []namespace{writer, checker, disturbed} {
				n.Pass(t, ms)
			}
		}
		for range 20 {
			pass()
			want := show(writer.check(l))
			require.Equal(t, want, show(checker.check(l)))
			require.Equal(t, want, show(disturbed.check(l)))
		}
		for range 20 {
			pass()
			disturbed.check(draw())
			require.GreaterOrEqual(t, storedResetAfter(disturbed, period), storedResetAfter(writer, period))
		}
	})
}

// storedResetAfter reads the bucket with the lowest rate, which reveals when it is full at the latest.
func storedResetAfter(n namespace, period time.Duration) time.Duration {
	return n.get(limit(1, period, 1, 1)).GetResetAfter().AsDuration()
}

func TestRefundAndReset(t *testing.T) {
	n := newNamespace(t)
	n.check(limit(1, time.Minute, 10, 10))
	require.Equal(t, "true, 9 left, retry 0s, reset 1m0s", show(n.refund(limit(1, time.Minute, 10, 9))))
	n.Pass(t, 60_000)
	n.requireEmpty()

	n.check(limit(1, time.Minute, 10, 1))
	require.Equal(t, "true, 10 left, retry 0s, reset 0s", show(n.refund(limit(1, time.Minute, 10, 9))))
	n.requireEmpty()

	n.check(limit(1, time.Minute, 10, 1))
	n.reset("a")
	n.requireEmpty()
}

func TestInvalidLimits(t *testing.T) {
	for field, limits := range map[string][]*flotillav1.RateLimit{
		"limit":  {nil},
		"name":   {{Rate: 1}, {Name: strings.Repeat("x", 513), Rate: 1}},
		"rate":   {limit(0, time.Second, 1, 1)},
		"cost":   {limit(5, time.Second, 0, 6), limit(5, time.Second, 2, 3)},
		"period": {limit(1, 0, 0, 0), limit(1, -time.Second, 0, 0), limit(1, time.Millisecond-1, 0, 0), limit(1, year+1, 0, 0)},
	} {
		for _, l := range limits {
			_, err := newNamespace(t).Do(t, &flotillav1.CheckRateLimitRequest{Limit: l})
			var invalid *mvcc.InvalidError
			require.ErrorAs(t, err, &invalid, l)
			require.Equal(t, field, invalid.Field)
		}
	}
}

func TestChangedLimitAppliesImmediatelyAndRefundsNoTokens(t *testing.T) {
	n := newNamespace(t)
	n.check(limit(10, time.Minute, 0, 10))
	require.Equal(t, "true, 90 left, retry 0s, reset 6s", show(n.get(limit(100, time.Minute, 0, 1))), "used tokens stay used")
	require.Equal(t, "false, 0 left, retry 100ms, reset 1s", show(n.check(limit(600, time.Minute, 10, 1))), "a higher rate applies at once")
}

func TestLimitsWithOneNameAndDifferentPeriodsBothApply(t *testing.T) {
	n, fast, slow := newNamespace(t), limit(5, time.Second, 0, 1), limit(10, time.Hour, 0, 1)
	allowed := 0
	for range 100 {
		if n.check(fast).GetAllowed() && n.check(slow).GetAllowed() {
			allowed++
		}
		n.Pass(t, 500)
	}
	require.Equal(t, 10, allowed)

	n.refund(limit(5, time.Second, 0, 5))
	require.False(t, n.get(slow).GetAllowed(), "a refund applies to one period")
	n.check(fast)
	n.reset("a")
	n.requireEmpty()
}

func TestNumberOfPeriodsPerNameIsLimited(t *testing.T) {
	n := newNamespace(t)
	for i := range 8 {
		require.True(t, n.check(limit(1, time.Duration(i+1)*time.Minute, 0, 1)).GetAllowed())
	}
	_, err := n.Do(t, &flotillav1.CheckRateLimitRequest{Limit: limit(1, time.Second, 0, 1)})
	require.ErrorAs(t, err, new(*mvcc.InvalidError))
	n.Pass(t, 60_000)
	require.True(t, n.check(limit(1, time.Second, 0, 1)).GetAllowed(), "a full bucket does not count")
	n.Pass(t, 7*60_000)
	n.requireEmpty()
}

func TestPeriodsShareABucketAtLevel12(t *testing.T) {
	n := newNamespace(t)
	n.OldLevel = 12
	n.check(limit(10, time.Minute, 0, 10))
	require.Equal(t, "false, 0 left, retry 100ms, reset 1s", show(n.check(limit(10, time.Second, 0, 1))), "a higher rate applies at once")
	require.Equal(t, "false, 0 left, retry 54s, reset 1m0s", show(n.check(limit(10, time.Minute, 2, 1))), "a lower burst does not refund used tokens")
	require.Equal(t, "false, 0 left, retry 1m0s, reset 1m0s", show(n.check(limit(1, year, 0, 1))), "a lower rate does not postpone the reset")
	n.Pass(t, 9000)
	n.check(limit(10, time.Minute, 0, 1))
	require.Equal(t, "false, 0 left, retry 50ms, reset 950ms", show(n.check(limit(10, time.Second, 0, 1))), "half a token is left")
	n.OldLevel = 0
	require.False(t, n.check(limit(10, time.Minute, 0, 1)).GetAllowed(), "used tokens survive the upgrade")
}

func TestExtremeLimitsDoNotOverflow(t *testing.T) {
	const most = math.MaxUint32
	n := newNamespace(t)
	require.Equal(t, "true, 0 left, retry 0s, reset 876000h0m0s", show(n.check(limit(1, year, most, most))))
	n.Pass(t, uint64(3*year.Milliseconds()))
	require.EqualValues(t, 3, n.get(limit(1, year, most, 1)).GetRemaining())
	n.OldLevel = 12 // also converts the used tokens to the shortest period
	require.Equal(t, "true, 0 left, retry 0s, reset 1ms", show(n.check(limit(most, time.Millisecond, most, most))))
	n.Pass(t, 1000)
	n.requireEmpty()
}

func TestReadToleratesAClockBehindTheLastWrite(t *testing.T) {
	n, l := newNamespace(t), limit(1, time.Second, 1, 1)
	n.Clock = 100
	n.check(l)
	n.Clock = 99
	require.Equal(t, "false, 0 left, retry 1s, reset 1s", show(n.get(l)))
}

func TestCheckOfAnExistingBucketWritesOneRow(t *testing.T) {
	n, l := newNamespace(t), limit(1, time.Minute, 10, 1)
	n.check(l)
	n.check(l)
	require.Equal(t, 1, n.Writes)
}

func TestUnfinishedCleanupOfBucketsLetsOtherTimersRun(t *testing.T) {
	n := newNamespace(t)
	for i := range 500 {
		n.check(&flotillav1.RateLimit{Name: strconv.Itoa(i), Rate: 1})
	}
	n.Clock = 5000
	require.True(t, n.FireTimer(t))
	require.Equal(t, map[proceduretest.Timer]bool{{AtMS: 5000, Name: "\x01"}: true}, n.Timers)
	n.Pass(t, 0)
	n.requireEmpty()
}

// The rate limiter must match a reference model that counts each bucket's tokens as an exact fraction. That also holds if the
// cleanup of buckets runs late and in the smallest possible steps.
func TestBucketsMatchExactArithmetic(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		n := newNamespace(t)
		n.Overhead = rapid.SampledFrom([]int{0, work.SliceUnits}).Draw(t, "overhead")
		rate := rapid.Uint32Min(1).Draw(t, "rate")
		burst := uint32(rapid.Uint64Range(1, min(50*uint64(rate), math.MaxUint32)).Draw(t, "burst"))
		period := rapid.SampledFrom([]time.Duration{time.Millisecond + 1, time.Second, 7 * time.Second, year}).Draw(t, "period")
		whole := func(n uint32) *big.Rat { return big.NewRat(int64(n), 1) }
		floor := func(r *big.Rat) int64 { return new(big.Int).Div(r.Num(), r.Denom()).Int64() }
		perMS := big.NewRat(int64(rate)*1e6, int64(period))
		tokens := []*big.Rat{whole(burst), whole(burst), whole(burst), whole(burst)}
		add := func(to, amount *big.Rat) {
			if to.Add(to, amount).Cmp(whole(burst)) > 0 {
				to.Set(whole(burst))
			}
		}
		waitMS := func(has *big.Rat, want uint32) int64 {
			surplus := new(big.Rat).Sub(has, whole(want))
			return max(0, -floor(surplus.Quo(surplus, perMS)))
		}
		draw := func(t *rapid.T) (*flotillav1.RateLimit, *big.Rat) {
			i, l := rapid.IntRange(0, len(tokens)-1).Draw(t, "bucket"), limit(rate, period, burst, rapid.Uint32Range(1, burst).Draw(t, "cost"))
			l.Name = strconv.Itoa(i)
			return l, tokens[i]
		}
		check := func(t *rapid.T) {
			l, has := draw(t)
			got, wait := n.check(l), waitMS(has, l.GetCost())
			if wait == 0 {
				has.Sub(has, whole(l.GetCost()))
			}
			require.Equal(t, wait == 0, got.GetAllowed())
			require.Equal(t, wait, got.GetRetryAfter().AsDuration().Milliseconds())
			require.EqualValues(t, floor(has), got.GetRemaining())
			require.Equal(t, waitMS(has, burst), got.GetResetAfter().AsDuration().Milliseconds())
		}
		t.Repeat(map[string]func(*rapid.T){
			"check": check, "check again": check,
			"refund": func(t *rapid.T) {
				l, has := draw(t)
				add(has, whole(l.GetCost()))
				require.EqualValues(t, floor(has), n.refund(l).GetRemaining())
			},
			"reset": func(t *rapid.T) {
				l, has := draw(t)
				n.reset(l.GetName())
				has.Set(whole(burst))
			},
			"wait": func(t *rapid.T) {
				ms := rapid.Uint32Range(1, 5000).Draw(t, "ms")
				n.Clock += uint64(ms)
				for _, has := range tokens {
					add(has, new(big.Rat).Mul(perMS, whole(ms)))
				}
			},
			"sweep": func(t *rapid.T) { n.FireTimer(t) },
			"":      func(t *rapid.T) { require.Len(t, n.Timers, min(1, len(n.Rows))) },
		})
		var longest int64
		for _, has := range tokens {
			longest = max(longest, waitMS(has, burst))
		}
		n.Pass(t, uint64(longest)+999)
		n.requireEmpty()
	})
}
