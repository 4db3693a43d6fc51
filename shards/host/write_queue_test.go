package host

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/scheduling/cork"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/fair"
	"github.com/flotillakv/flotilla/shards/host/internal/share"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/raft/replica"
	"github.com/flotillakv/flotilla/tenancy"
)

// simulatedShard takes calls from a writeQueue, and simulates applying them on the fake clock. The effort of a call is the number of
// microseconds that applying it takes.
type simulatedShard struct {
	t       *testing.T
	queue   *writeQueue
	efforts sync.Map // maps each call to its effort
	end     time.Time
	running sync.WaitGroup
}

const simulatedFor = time.Minute

func simulateShard(t *testing.T, shared bool) *simulatedShard {
	t.Helper()
	s := &simulatedShard{t: t, queue: newWriteQueue(2, fair.Config{}, func() bool { return shared }, nil), end: time.Now().Add(simulatedFor)}
	t.Cleanup(s.queue.close)
	go func() {
		for calls, _ := s.queue.take(nil, 512); len(calls) > 0; calls, _ = s.queue.take(nil, 512) {
			effort := replica.Effort{UnitTime: time.Microsecond}
			for _, c := range calls {
				stored, _ := s.efforts.LoadAndDelete(c.Call)
				units, _ := stored.(int)
				effort.Commands = append(effort.Commands, units)
				<-time.After(time.Duration(units) * effort.UnitTime)
			}
			s.queue.finish(calls, make([]machine.Result, len(calls)), effort)
			for _, c := range calls {
				c.Done(machine.Result{})
			}
		}
	}()
	return s
}

// simulatedCaller is a client that sends the same call in a loop. It records its share of the shard's time, and its highest latency.
type simulatedCaller struct {
	tenant         tenancy.TenantID
	weight, effort int
	command        []byte
	interval       time.Duration

	share   float64
	longest time.Duration
}

func (s *simulatedShard) run(callers ...*simulatedCaller) {
	for _, c := range callers {
		s.running.Go(func() {
			for began := time.Now(); began.Before(s.end); began = <-time.After(c.interval) {
				done := make(chan struct{})
				call := &shards.Call{Tenant: c.tenant, Weight: c.weight, Command: c.command, Done: func(machine.Result) { close(done) }}
				s.efforts.Store(call, c.effort)
				if err := s.queue.push(call); err != nil {
					s.t.Error(err)
					return
				}
				<-done
				c.share, c.longest = c.share+float64(c.effort)/float64(simulatedFor.Microseconds()), max(c.longest, time.Since(began))
			}
		})
	}
	s.running.Wait()
}

func TestTenantWithExpensiveCallsGetsAFairShareOfApplyTime(t *testing.T) {
	t.Parallel()
	const expensive = 300_000
	for name, it := range map[string]struct {
		weight, quiet, busy int
		want                float64
	}{
		"alone":                   {weight: 1, want: 1},
		"beside a quiet tenant":   {weight: 1, quiet: 1, want: 0.5},
		"beside 20 quiet tenants": {weight: 1, quiet: 20, want: 0.5},
		"with a higher weight":    {weight: 3, quiet: 1, want: 0.75},
		"beside busy tenants":     {weight: 1, quiet: 1, busy: 2, want: 0.25},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				callers := []*simulatedCaller{{tenant: "expensive", weight: it.weight, effort: expensive}}
				for i := range it.quiet {
					callers = append(callers, &simulatedCaller{tenant: tenancy.TenantID(fmt.Sprint("quiet", i)), effort: 3, interval: 100 * time.Millisecond})
				}
				for i := range it.busy {
					callers = append(callers, &simulatedCaller{tenant: tenancy.TenantID(fmt.Sprint("busy", i)), effort: 20_000})
				}
				simulateShard(t, it.quiet > 0).run(callers...)
				require.InDelta(t, it.want, callers[0].share, 0.03)
			})
		})
	}
}

func TestLeaseRenewalsDoNotWaitBehindATenantsExpensiveCalls(t *testing.T) {
	t.Parallel()
	command, err := shards.Encode(&internalv1.Command{Operation: &internalv1.Command_KeepAlive{KeepAlive: &flotillav1.KeepAliveRequest{Ids: []int64{1}}}})
	require.NoError(t, err)
	synctest.Test(t, func(t *testing.T) {
		s := simulateShard(t, true)
		// Run one expensive call first, so that the queue learns the cost of this tenant's calls. Otherwise, the queue would put them all
		// in one log entry. A real shard would stop partway through such an entry, but the simulated shard cannot.
		s.end = time.Now().Add(time.Millisecond)
		s.run(&simulatedCaller{tenant: "a", effort: 300_000})
		s.end = time.Now().Add(simulatedFor)
		callers := []*simulatedCaller{{tenant: "a", effort: 1, command: command, interval: time.Second}}
		for range 20 {
			callers = append(callers, &simulatedCaller{tenant: "a", effort: 300_000})
		}
		s.run(callers...)
		require.Less(t, callers[0].longest, 310*time.Millisecond)
		require.Greater(t, callers[1].longest, 10*time.Second)
	})
}

func TestTimerWorkCountsTowardTheTenantsShareOfApplyTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := simulateShard(t, true)
		s.running.Go(func() {
			for ; time.Now().Before(s.end); <-time.After(100 * time.Millisecond) {
				s.queue.chargeBackground("a", 30_000, 30*time.Millisecond)
			}
		})
		caller := &simulatedCaller{tenant: "a", effort: 50_000}
		s.run(caller)
		require.InDelta(t, 0.2, caller.share, 0.03)
	})
}

// The state machine defers the calls that exceed an entry's work limit, and the queue normally proposes them again. If a later call
// may already have been applied, the deferred call must fail instead, so that calls are not reordered.
func TestDeferredCallFailsIfALaterCallMayHaveBeenApplied(t *testing.T) {
	t.Parallel()
	deferred, effort := []machine.Result{{Err: machine.ErrDeferred}}, replica.Effort{Commands: []int{1}}
	for name, later := range map[string][]machine.Result{"applied": {{}}, "rejected": {{Err: mvcc.ErrKeyExists}}, "unknown outcome": nil} {
		q := newWriteQueue(2, fair.Config{}, func() bool { return false }, nil)
		var err error
		require.NoError(t, q.push(&shards.Call{Tenant: "a", Done: func(r machine.Result) { err = r.Err }}))
		require.NoError(t, q.push(&shards.Call{Tenant: "a"}))
		first, _ := q.take(nil, 1)
		second, _ := q.take(nil, 1)
		q.finish(first, deferred, effort)
		require.NoError(t, err, name)
		q.finish(second, later, effort)
		require.ErrorAs(t, err, new(*shards.NotLeaderError), name)
		require.Zero(t, q.len(), name)
	}
}

func TestEachScheduledRunCountsTowardTheRequestRateOnlyOnce(t *testing.T) {
	t.Parallel()
	due := []machine.DueSchedules{{Namespace: 1, Runs: 10}, {Namespace: 2, Runs: 3}, {Namespace: 3, Runs: 5}}
	paid := deductPaidRuns(due, []*internalv1.NamespaceTerms{{NamespaceId: 1, Runs: 4}, {NamespaceId: 2, Runs: 9}})
	require.Equal(t, map[uint64]uint32{1: 4, 2: 3}, paid)
	require.Equal(t, []machine.DueSchedules{{Namespace: 1, Runs: 6}, {Namespace: 2}, {Namespace: 3, Runs: 5}}, due)
}

func TestPutsThatRewriteStoredValuesAreDelayedWhileTheStoreIsCongested(t *testing.T) {
	t.Parallel()
	for congestion, want := range map[time.Duration]time.Duration{0: 0, time.Second: time.Second, time.Hour: share.PauseMax} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			q := newWriteQueue(2, fair.Config{}, func() bool { return true }, func(int) bool { return time.Since(began) < congestion })
			for range 2 {
				require.NoError(t, q.push(&shards.Call{Tenant: "a"}))
				calls, _ := q.take(nil, 1)
				q.finish(calls, []machine.Result{{RewrittenBytes: 1 << 20}}, replica.Effort{Commands: []int{1}})
			}
			require.Equal(t, want, time.Since(began))
		})
	}
}

func TestCheapCallsAreNotStarved(t *testing.T) {
	t.Parallel()
	const count = 10_000
	q := newWriteQueue(2, fair.Config{}, func() bool { return false }, nil)
	for i := range count {
		require.NoError(t, q.push(&shards.Call{Tenant: "a", FreesSpace: i%100 == 99})) // the test reuses FreesSpace to mark every 100th call as expensive
	}
	proposed := 0
	for q.len() > 0 {
		calls, _ := q.take(nil, 512)
		proposed += len(calls)
		results, effort := make([]machine.Result, len(calls)), replica.Effort{Commands: slices.Repeat([]int{3}, len(calls))}
		if i := slices.IndexFunc(calls, func(c queuedCall) bool { return c.FreesSpace }); i >= 0 {
			for effort.Commands[i] = 40_000; i+1 < len(calls); i++ {
				results[i+1].Err = machine.ErrDeferred
			}
		}
		q.finish(calls, results, effort)
	}
	require.Less(t, proposed, count*3/2)
}

func TestCallsThatShareACorkAreProposedInOneLogEntry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		q := newWriteQueue(2, fair.Config{}, func() bool { return false }, nil)
		defer q.close()
		entries := make(chan int, 10)
		go func() {
			for calls, _ := q.take(nil, 512); len(calls) > 0; calls, _ = q.take(nil, 512) {
				entries <- len(calls)
				q.finish(calls, nil, replica.Effort{})
			}
		}()
		push := func(tenant tenancy.TenantID, c *cork.Cork) {
			synctest.Wait()
			require.NoError(t, q.push(&shards.Call{Tenant: tenant, SubmitCork: c}))
		}
		// Like TCP_CORK, a cork holds calls back so that they are proposed together. This cork expects three calls, but only two arrive.
		together := cork.For(3)
		push("t7", together)
		push("t7", together)
		together.Release()
		require.Equal(t, 2, <-entries)

		push("t7", cork.For(2))
		push("t8", nil)
		require.Equal(t, 2, <-entries, "a cork does not delay other callers")
	})
}
