package meter_test

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/flotillakv/flotilla/tenancy"
)

// standard returns a tenant on the standard plan.
func standard(t *testing.T, tenant string) *tenancy.Principal {
	t.Helper()
	limits, err := tenancy.PlanLimits(tenancy.PlanStandard)
	require.NoError(t, err)
	return principal(tenant, limits)
}

// writers describes a group of simulated clients. Each client pauses after every write, whether or not the write was admitted.
type writers struct {
	nodes        []string
	count, bytes int
	pause        time.Duration
	// jitter is added to each pause at random. Without it, all writers retry together.
	jitter time.Duration
	seed   uint64
}

// write runs the load, and returns the admitted bytes as a fraction of what the tenant's byte rate limit allows.
func (c *testCluster) write(p *tenancy.Principal, w writers, d time.Duration) float64 {
	var admitted atomic.Int64
	var all sync.WaitGroup
	began := time.Now()
	for i := range w.count {
		m, random := c.meters[w.nodes[i%len(w.nodes)]], rand.New(rand.NewPCG(w.seed, uint64(i)))
		all.Go(func() {
			for time.Since(began) < d {
				if _, err := m.Admit(c.t.Context(), p, 1, w.bytes); err == nil {
					admitted.Add(int64(w.bytes))
				}
				time.Sleep(w.pause + time.Duration(random.Int64N(int64(w.jitter)+1))) //nolint:forbidigo // on the fake clock, and cheaper than a channel
			}
		})
	}
	all.Wait()
	return float64(admitted.Load()) / time.Since(began).Seconds() / float64(p.Limits.BytesPerSecond)
}

func TestOverloadedTenantGetsItsFullByteRate(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(rt *rapid.T) {
		milliseconds := func(name string, least, most int) time.Duration {
			return time.Duration(rapid.IntRange(least, most).Draw(rt, name)) * time.Millisecond
		}
		names := []string{"a", "b", "c", "d", "e"}[:rapid.IntRange(1, 5).Draw(rt, "nodes")]
		home := rapid.SampledFrom(names).Draw(rt, "home")
		latency, jitter := milliseconds("latency", 0, 150), milliseconds("network jitter", 0, 200)
		w := writers{
			nodes: names[:rapid.IntRange(1, len(names)).Draw(rt, "gateways")],
			bytes: rapid.SampledFrom([]int{1_000_000, 4 << 20, 300_000, 50_000}).Draw(rt, "bytes"),
			pause: milliseconds("pause", 10, 1000), jitter: milliseconds("client jitter", 0, 100), seed: rapid.Uint64().Draw(rt, "seed"),
		}

		overload := rapid.Float64Range(1.2, 4).Draw(rt, "overload")
		var got float64
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, names...)
			c.latency, c.jitter = latency, jitter
			p := standard(t, c.tenantOf(home))
			w.count = 1 + int(overload*float64(p.Limits.BytesPerSecond)*(w.pause+w.jitter/2).Seconds())/w.bytes
			got = c.write(p, w, 40*time.Second)
		})

		// The admitted bytes must be within 10% of what the tenant's rate limit allows. The extra 0.1 is for the initial burst, which
		// equals 4 seconds of traffic in a run of 40 seconds. The 10% tolerance covers bytes that gateways admit before they get rate
		// limit tokens for them.
		require.GreaterOrEqual(rt, got, 0.9+0.1)
		require.LessOrEqual(rt, got, 1.1+0.1)
	})
}

// A gateway stops polling for rate limit tokens when a tenant goes quiet. The tenant's next request must restart the polling, even if a
// request was rejected during the last poll. The test varies the pause to hit that race.
func TestTokenPollingRestartsWhenAnIdleTenantResumes(t *testing.T) {
	t.Parallel()
	for seed := range 40 {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, "a", "b")
			c.jitter = 100 * time.Millisecond
			p := standard(t, c.tenantOf("b"))
			w := writers{nodes: []string{"a"}, count: 8, bytes: 1_000_000, pause: time.Duration(200+80*seed) * time.Millisecond}
			c.write(p, w, 30*time.Second)
			<-time.After(5 * time.Second)
			w.pause = 100 * time.Millisecond
			require.Greater(t, c.write(p, w, 5*time.Second), 0.9, "seed %d", seed)
		})
	}
}

// One node owns each tenant's token buckets, and gateways request tokens from it. After the owner changes, a late response from the old
// owner must not make a gateway discard the new owner's responses as outdated.
func TestTenantKeepsItsRateWhenItsTokenBucketsMoveToAnotherNode(t *testing.T) {
	t.Parallel()
	for offset := time.Duration(0); offset < 250*time.Millisecond; offset += 50 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, "a", "b", "c")
			c.latency = 100 * time.Millisecond
			c.tell("a")
			p := standard(t, c.tenantOf("c"))
			w := writers{nodes: []string{"a"}, count: 8, bytes: 1_000_000, pause: 50 * time.Millisecond}
			c.write(p, w, 30*time.Second+offset)
			c.tell("a", "c")
			require.Greater(t, c.write(p, w, 20*time.Second), 0.9)
		})
	}
}

// A gateway requests rate limit tokens from the node that holds a tenant's token buckets. Each tenant must get new tokens, even if a
// request for other tenants is always in flight to that node.
func TestEveryTenantGetsRateLimitTokensFromABusyNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "a", "b")
		c.latency = 12200 * time.Microsecond
		c.tell("a")
		var others sync.WaitGroup
		defer others.Wait()
		others.Go(func() {
			for i := range 2000 {
				c.send(standard(t, fmt.Sprint("other-", i)), "a", 1)
				<-time.After(5*time.Millisecond + time.Microsecond)
			}
		})
		w := writers{nodes: []string{"a"}, count: 8, bytes: 1_000_000, pause: 100 * time.Millisecond}
		require.Greater(t, c.write(standard(t, "bulk"), w, 10*time.Second), 0.9)
	})
}
