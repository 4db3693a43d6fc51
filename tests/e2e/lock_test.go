package e2e

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

const lockService = "flotilla.v1.LockService/"

// TestLockJSON sends raw JSON requests, including invalid ones.
func TestLockJSON(t *testing.T) {
	t.Parallel()
	c := curlOf(process.Shared(t))
	c.post(t, leaseService+"GrantLease", `{"ttl":"60s","id":"7"}`).ok(t)
	var acquired struct{ Token string }
	c.post(t, lockService+"AcquireLock", `{"name":"reports","lease":"7","requestId":"r"}`).ok(t).decode(t, &acquired)
	first := acquired.Token
	c.post(t, lockService+"AcquireLock", `{"name":"reports","lease":"7","requestId":"r"}`).ok(t).decode(t, &acquired)
	require.Equal(t, first, acquired.Token, "a retry takes effect once")
	var got struct {
		Lock struct {
			Name        string
			HolderCount int
			Holders     []struct{ Token, Lease, Since string }
		}
	}
	c.post(t, lockService+"GetLock", `{"name":"reports"}`).ok(t).decode(t, &got)
	require.Equal(t, 1, got.Lock.HolderCount)
	holder := got.Lock.Holders[0]
	require.Equal(t, []string{"reports", first, "7"}, []string{got.Lock.Name, holder.Token, holder.Lease})
	taken, err := time.Parse(time.RFC3339, holder.Since)
	require.NoError(t, err)
	require.WithinDuration(t, time.Now(), taken, time.Minute)

	invalid, large, stale := flotillav1.Reason_REASON_INVALID_FIELD, flotillav1.Reason_REASON_TOO_LARGE, flotillav1.Reason_REASON_FENCING_TOKEN_STALE
	for name, tt := range map[string]struct {
		procedure, body, code string
		reason                flotillav1.Reason
	}{
		"held":                   {"AcquireLock", `{"name":"reports","lease":"7"}`, "failed_precondition", flotillav1.Reason_REASON_LOCK_HELD},
		"no name":                {"AcquireLock", `{"lease":"7"}`, "invalid_argument", invalid},
		"name too long":          {"AcquireLock", `{"lease":"7","name":"` + strings.Repeat("x", 1025) + `"}`, "invalid_argument", large},
		"request id too long":    {"AcquireLock", `{"lease":"7","name":"a","requestId":"` + strings.Repeat("x", 65) + `"}`, "invalid_argument", large},
		"request id of another":  {"AcquireLock", `{"lease":"7","name":"a","requestId":"r"}`, "failed_precondition", reused},
		"no lease":               {"AcquireLock", `{"name":"a"}`, "invalid_argument", invalid},
		"unknown lease":          {"AcquireLock", `{"name":"a","lease":"8"}`, "not_found", flotillav1.Reason_REASON_LEASE_NOT_FOUND},
		"unknown namespace":      {"AcquireLock", `{"name":"a","lease":"7","namespace":"none"}`, "not_found", flotillav1.Reason_REASON_NAMESPACE_NOT_FOUND},
		"wait too long":          {"AcquireLock", `{"name":"a","lease":"7","wait":"3601s"}`, "invalid_argument", invalid},
		"of another kind":        {"AcquireLock", `{"name":"reports","lease":"7","permits":2}`, "failed_precondition", flotillav1.Reason_REASON_LOCK_DIFFERS},
		"await nothing":          {"AwaitLock", `{"name":"reports","token":"99"}`, "failed_precondition", stale},
		"release without token":  {"ReleaseLock", `{"name":"reports"}`, "failed_precondition", stale},
		"release of the future":  {"ReleaseLock", `{"name":"reports","token":"99"}`, "failed_precondition", stale},
		"release of a free lock": {"ReleaseLock", `{"name":"free","token":"1"}`, "failed_precondition", stale},
		"page too large":         {"ListLocks", `{"limit":1001}`, "invalid_argument", large},
	} {
		t.Run(name, func(t *testing.T) {
			c.post(t, lockService+tt.procedure, tt.body).refusedRPC(t, tt.code, tt.reason)
		})
	}
	put := func(token string) answer {
		return c.post(t, kvService+"Put", `{"key":"aw==","fence":{"lock":"reports","token":"`+token+`"}}`)
	}
	put(first).ok(t)
	put("99").refusedRPC(t, "failed_precondition", stale)
	c.post(t, lockService+"ReleaseLock", `{"name":"reports","token":"`+first+`"}`).ok(t)
	put(first).refusedRPC(t, "failed_precondition", stale)
}

// TestLockJSONWaits makes the blocking JSON calls that docs/use/locks.md shows.
func TestLockJSONWaits(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := curlOf(process.Dev(t))
		type claim struct {
			Token   string
			Waiting bool
			Ahead   int
		}
		call := func(procedure, body string) (got claim) {
			t.Helper()
			c.post(t, "flotilla.v1."+procedure, body).ok(t).decode(t, &got)
			return got
		}
		held := flotillav1.Reason_REASON_LOCK_HELD
		c.post(t, leaseService+"GrantLease", `{"ttl":"600s","id":"7"}`).ok(t)
		for _, of := range []struct{ take, await, leave string }{
			{"LockService/AcquireLock", "LockService/AwaitLock", "LockService/ReleaseLock"},
			{"ElectionService/Campaign", "ElectionService/AwaitLeadership", "ElectionService/Resign"},
		} {
			name := `{"name":"` + of.take + `",`
			first := call(of.take, name+`"lease":"7","wait":"60s"}`)
			require.False(t, first.Waiting)
			c.post(t, "flotilla.v1."+of.take, name+`"lease":"7","wait":"0.01s"}`).refusedRPC(t, "failed_precondition", held)
			second := call(of.take, name+`"lease":"7","line_up":true}`)
			require.Equal(t, claim{second.Token, true, 0}, second, "the waiter that timed out has left the wait queue")
			require.True(t, call(of.await, name+`"token":"`+second.Token+`","wait":"0.01s"}`).Waiting)

			type answer struct {
				of  string
				got claim
			}
			answers := make(chan answer, 2)
			go func() { answers <- answer{"await", call(of.await, name+`"token":"`+second.Token+`","wait":"60s"}`)} }()
			go func() { answers <- answer{"take", call(of.take, name+`"lease":"7","wait":"60s"}`)} }()
			require.Eventually(t, func() bool {
				var got struct{ Lock struct{ WaiterCount int } }
				c.post(t, lockService+"GetLock", strings.TrimSuffix(name, ",")+"}").ok(t).decode(t, &got)
				return got.Lock.WaiterCount == 2
			}, time.Minute, time.Millisecond)
			call(of.leave, name+`"token":"`+first.Token+`"}`)
			require.Equal(t, answer{"await", claim{}}, <-answers)
			call(of.leave, name+`"token":"`+second.Token+`"}`)
			third := <-answers
			require.Equal(t, "take", third.of)
			require.False(t, third.got.Waiting)
			require.NotEqual(t, second.Token, third.got.Token)
		}
	})
}

// TestLocksThroughTheGoSDK runs two clients on different nodes. One closes while it holds a lock, and the other then acquires that lock.
func TestLocksThroughTheGoSDK(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		cluster := process.NewCluster(t, 3)
		cluster.WaitReplicated(t, 0, 3, time.Minute)
		ctx := t.Context()
		dying := cluster.Client(t, 0)
		one, other := dying.Namespace("default"), cluster.Client(t, 1).Namespace("default")
		first, err := one.Locks.TryAcquire(ctx, "jobs/1", &flotilla.AcquireOptions{TTL: time.Second})
		require.NoError(t, err)
		_, err = other.Locks.TryAcquire(ctx, "jobs/1", nil)
		require.ErrorIs(t, err, flotilla.ErrLockHeld)
		second, err := other.Locks.TryAcquire(ctx, "jobs/2", nil)
		require.NoError(t, err)
		require.Greater(t, second.Token(), first.Token())
		for _, ns := range []*flotilla.Namespace{one, other} {
			info, err := ns.Locks.Get(ctx, "jobs/1")
			require.NoError(t, err)
			require.Equal(t, first.Token(), info.Holders[0].Token)
			var names []string
			for held, err := range ns.Locks.List(ctx, "jobs/") {
				require.NoError(t, err)
				names = append(names, held.Name)
			}
			require.Equal(t, []string{"jobs/1", "jobs/2"}, names)
		}
		put := func(lock *flotilla.Lock) error {
			_, err := other.KV.Put(ctx, "result", nil, &flotilla.PutOptions{Fence: lock.Fence()})
			return err
		}
		require.NoError(t, put(first))

		require.NoError(t, dying.Close())
		<-first.Lost()
		var next *flotilla.Lock
		require.Eventually(t, func() bool {
			next, err = other.Locks.TryAcquire(ctx, "jobs/1", nil)
			return err == nil
		}, 30*time.Second, 10*time.Millisecond)
		require.Greater(t, next.Token(), second.Token())
		require.ErrorIs(t, put(first), flotilla.ErrFencingTokenStale)
		require.NoError(t, put(next))
		require.NoError(t, next.Release(ctx))
		require.ErrorIs(t, put(next), flotilla.ErrFencingTokenStale)

		released, err := other.Locks.ForceRelease(ctx, "jobs/2", nil)
		require.NoError(t, err)
		require.Len(t, released, 1)
		require.Equal(t, second.Token(), released[0].Token)
		require.ErrorIs(t, put(second), flotilla.ErrFencingTokenStale)
		free, err := other.Locks.Get(ctx, "jobs/2")
		require.NoError(t, err)
		require.Nil(t, free)
	})
}

// TestLockWaitersKeepTheirQueuePositionAcrossAFailover checks that a waiter keeps its queue position and fencing token across a leader
// failure.
func TestLockWaitersKeepTheirQueuePositionAcrossAFailover(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		cluster := process.NewCluster(t, 3)
		cluster.WaitReplicated(t, 0, 3, time.Minute)
		ctx := t.Context()
		leader := cluster.WaitLeader(t, 2, time.Minute) // the data shard
		ns := cluster.Client(t, (leader+1)%3).Namespace("default")
		held, err := ns.Locks.Acquire(ctx, "reports", &flotilla.AcquireOptions{TTL: time.Minute})
		require.NoError(t, err)
		type outcome struct {
			lock *flotilla.Lock
			err  error
		}
		waiting := make(chan outcome, 2)
		for waiters := 1; waiters <= 2; waiters++ {
			other := cluster.Client(t, (leader+waiters)%3).Namespace("default")
			go func() {
				lock, err := other.Locks.Acquire(ctx, "reports", &flotilla.AcquireOptions{TTL: time.Minute})
				waiting <- outcome{lock, err}
			}()
			require.Eventually(t, func() bool {
				info, err := ns.Locks.Get(ctx, "reports")
				return err == nil && info.WaiterCount == waiters
			}, time.Minute, 10*time.Millisecond)
		}
		info, err := ns.Locks.Get(ctx, "reports")
		require.NoError(t, err)

		cluster.Nodes[leader].Kill(t)
		require.NoError(t, held.Release(ctx))
		for _, next := range info.Waiters {
			got := <-waiting
			require.NoError(t, got.err)
			require.Equal(t, next.Token, got.lock.Token())
			require.NoError(t, got.lock.Release(ctx))
		}
	})
}

// TestLockWaitersAndElectionCandidatesSurviveOutages uses outages longer than the TTLs. Lock waiters and election candidates keep waiting.
// Holders are notified that they have lost their lock or leadership, and the SDK's Lead method regains leadership.
func TestLockWaitersAndElectionCandidatesSurviveOutages(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node := process.Dev(t)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		ns := func() *flotilla.Namespace { return node.Client(t).Namespace("default") }
		held, err := ns().Locks.Acquire(ctx, "a", &flotilla.AcquireOptions{TTL: 3 * time.Second})
		require.NoError(t, err)
		waiting := make(chan error, 1)
		waiter := ns()
		go func() {
			_, err := waiter.Locks.Acquire(ctx, "a", &flotilla.AcquireOptions{TTL: time.Second})
			waiting <- err
		}()
		leading, over := make(chan uint64), make(chan error, 2)
		for range 2 {
			candidate := ns()
			go func() {
				over <- candidate.Elections.Lead(ctx, "e", nil, &flotilla.CampaignOptions{TTL: time.Second}, func(ctx context.Context, l *flotilla.Leadership) error {
					select {
					case leading <- l.Token():
					case <-ctx.Done():
					}
					<-ctx.Done()
					return context.Cause(ctx)
				})
			}()
		}
		before := <-leading
		other := ns()
		for _, name := range []string{"a", "e"} {
			require.Eventually(t, func() bool {
				info, err := other.Locks.Get(ctx, name)
				return err == nil && info != nil && info.WaiterCount == 1
			}, time.Minute, time.Millisecond)
		}

		node.Kill(t)
		late := ns()
		go func() {
			_, err := late.Locks.Acquire(ctx, "b", nil)
			waiting <- err
		}()
		<-held.Lost() // this 3 s TTL is the longest, so the waiters' 1 s leases have expired too
		require.ErrorIs(t, held.Err(), flotilla.ErrLeaseNotFound)
		select {
		case err := <-waiting:
			require.Fail(t, "the outage has ended a wait", "%v", err)
		case err := <-over:
			require.Fail(t, "the outage has ended a candidate", "%v", err)
		default:
		}
		node.Start(t)
		require.NoError(t, <-waiting)
		require.NoError(t, <-waiting)
		require.Greater(t, <-leading, before)
		cancel()
		for range 2 {
			require.ErrorIs(t, <-over, context.Canceled)
		}
	})
}

// If a closed client's candidate stayed in the wait queue, it could be elected and block the election until its lease expired.
func TestClosingAClientWithdrawsItsElectionCandidates(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("Close gives up after two seconds, which depends on the load with a real clock")
		}
		node := process.Dev(t)
		leader, standby := node.Client(t), node.Client(t)
		campaign := func(client *flotilla.Client) error {
			_, err := client.Namespace("default").Elections.Campaign(t.Context(), "a", nil, &flotilla.CampaignOptions{TTL: time.Hour})
			return err
		}
		waiters := func() int {
			info, err := leader.Namespace("default").Locks.Get(t.Context(), "a")
			require.NoError(t, err)
			return info.WaiterCount
		}
		require.NoError(t, campaign(leader))
		waiting := make(chan error, 1)
		go func() { waiting <- campaign(standby) }()
		require.Eventually(t, func() bool { return waiters() == 1 }, time.Minute, 10*time.Millisecond)
		require.NoError(t, standby.Close())
		require.ErrorIs(t, <-waiting, flotilla.ErrClosed)
		require.Zero(t, waiters())
	})
}
