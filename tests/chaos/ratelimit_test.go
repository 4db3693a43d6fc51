package chaos

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestRateLimitIsEnforcedAcrossFailoversAndANamespaceMove(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 3, "--data-shards", "2")
		c.WaitReplicated(t, 0, 3, replicatedMax)
		s := clusterSite(t, c)
		// A token bucket with a high rate could have refilled during a failover, so only a bucket with a low rate reveals lost
		// state.
		daily := s.namespaces[0].RateLimiter(flotilla.RateLimit{Rate: 1, Period: 24 * time.Hour, Burst: 10}, nil)
		_, err := daily.Check(t.Context(), "daily", &flotilla.BucketOptions{Cost: 7})
		require.NoError(t, err)

		began, load := time.Now(), startLimitedLoad(t, s)
		defer load.stop()
		load.awaitMore(t, 10*limitedRate)
		admitted, most := len(load.admitted()), limitedBurst+limitedRate*time.Since(began).Seconds()
		t.Logf("without faults, admitted %d of at most %.0f", admitted, most)
		require.GreaterOrEqual(t, float64(admitted), 0.95*most)

		killLeader := func() {
			leader := c.Nodes[c.WaitLeader(t, uint64(s.shard(t)), replicatedMax)]
			leader.Kill(t)
			load.awaitMore(t, 2*limitedRate)
			leader.Start(t)
			c.WaitReplicated(t, 0, 3, replicatedMax)
		}
		killLeader()
		s.move(t)
		load.awaitMore(t, 2*limitedRate)
		killLeader()
		load.stop()

		requireWithinLimit(t, load.admitted())
		left, err := daily.Get(t.Context(), "daily", nil)
		require.NoError(t, err)
		require.EqualValues(t, 3, left.Remaining)
		require.LessOrEqual(t, 7*24*time.Hour-left.ResetAfter, time.Since(began)+time.Second, "the bucket's clock ran ahead")
	})
}

func TestRateLimitBucketsSurviveANamespaceRestoreOrRewind(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node, backups := process.Dev(t), t.TempDir()
		client := node.Client(t)
		run := func(args ...string) {
			result := node.Home.Run(t, args...)
			require.Zero(t, result.Code, result.Stderr)
		}
		check := func(namespace string) uint32 {
			result, err := client.Namespace(namespace).RateLimiter(flotilla.RateLimit{Rate: 10, Period: 24 * time.Hour}, nil).Check(t.Context(), "a", nil)
			require.NoError(t, err)
			return result.Remaining
		}
		for range 2 { // a rate limit check does not advance the revision, but the second backup must still include it
			check("default")
			run("backup", "create", "dev/default", backups)
		}
		run("backup", "restore", backups, "dev/copy", "--from", "dev/default")
		require.EqualValues(t, 7, check("copy"))

		good, err := client.Namespace("default").KV.Put(t.Context(), "k", nil, nil)
		require.NoError(t, err)
		require.EqualValues(t, 7, check("default"))
		run("kv", "delete", "k")
		run("backup", "rewind", "dev/default", "--revision", fmt.Sprint(good.Revision))
		require.EqualValues(t, 6, check("default"), "rewinding to a revision must not change token buckets, which have no history")
	})
}

const (
	limitedCallers = 64
	limitedRate    = 60
	limitedBurst   = 40
	// limitedPause is the interval between one caller's rate limit checks. Together, the callers send checks at about twice the allowed
	// rate (limitedRate).
	limitedPause = 500 * time.Millisecond
)

// limitedLoad is a set of callers that compete for one token bucket.
type limitedLoad struct {
	stop func()

	mu    sync.Mutex
	calls []admittedCall // ordered by end time
}

type admittedCall struct{ start, end time.Time }

func startLimitedLoad(t *testing.T, s *site) *limitedLoad {
	t.Helper()
	var callers sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	l := &limitedLoad{stop: func() { cancel(); callers.Wait() }}
	limit := flotilla.RateLimit{Rate: limitedRate, Burst: limitedBurst}
	for i := range limitedCallers {
		ns := s.namespaces[i%len(s.namespaces)]
		allowed := func() bool {
			if i%2 == 0 {
				result, err := ns.KV.Txn(ctx, flotilla.Txn{If: []flotilla.Condition{flotilla.IfRateLimit("shared", limit, 1)}})
				return err == nil && result.Succeeded
			}
			result, err := ns.RateLimiter(limit, nil).Check(ctx, "shared", nil)
			return err == nil && result.Allowed
		}
		callers.Go(func() {
			// The intervals differ, so that the calls spread out.
			for tick := time.Tick(limitedPause + time.Duration(i)*time.Millisecond); ctx.Err() == nil; <-tick {
				if start := time.Now(); allowed() {
					l.mu.Lock()
					l.calls = append(l.calls, admittedCall{start, time.Now()})
					l.mu.Unlock()
				}
			}
		})
	}
	return l
}

func (l *limitedLoad) admitted() []admittedCall {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.calls)
}

func (l *limitedLoad) awaitMore(t *testing.T, calls int) {
	t.Helper()
	calls += len(l.admitted())
	require.Eventually(t, func() bool { return len(l.admitted()) >= calls }, 2*time.Minute, 50*time.Millisecond)
}

// requireWithinLimit checks that the admitted calls obey the rate limit. It checks every time window that begins at the start of one call
// and finishes at the end of another.
func requireWithinLimit(t *testing.T, calls []admittedCall) {
	t.Helper()
	for _, first := range calls {
		inside := 0
		for _, call := range calls {
			if call.start.Before(first.start) {
				continue
			}
			length := call.end.Sub(first.start) + time.Millisecond // the resolution of the shard clock
			if inside++; float64(inside) > limitedBurst+limitedRate*length.Seconds() {
				t.Fatalf("admitted %d calls in the %s from %s", inside, length, first.start)
			}
		}
	}
}
