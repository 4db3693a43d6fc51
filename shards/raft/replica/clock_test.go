package replica_test

import (
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/flotillakv/flotilla/shards/raft/replica"
)

// fakeTime is a monotonic clock that the test advances.
type fakeTime struct{ now time.Duration }

func (f *fakeTime) monotonic() time.Duration { return f.now }

func (f *fakeTime) pass(ms int) { f.now += time.Duration(ms) * time.Millisecond }

func TestClockResumesFromTheStoredValue(t *testing.T) {
	t.Parallel()
	f := &fakeTime{now: 77 * time.Hour}
	c := replica.NewClock(1, f.monotonic)
	require.EqualValues(t, 0, c.NowMS())
	f.pass(10)
	require.EqualValues(t, 10, c.NowMS())
	c.Observe(0, 5000) // restore the clock value that was stored before a restart
	require.EqualValues(t, 5000, c.NowMS())
	f.pass(1)
	require.EqualValues(t, 5001, c.NowMS())
}

// An entry carries the leader's clock value from the time of its proposal. If the leader adopted that value when it applied the
// entry, the clock would fall behind by the commit latency of every entry.
func TestClockDoesNotFallBehindByTheCommitLatency(t *testing.T) {
	t.Parallel()
	f := &fakeTime{}
	c := replica.NewClock(1, f.monotonic)
	for range 100 {
		proposed := c.NowMS()
		f.pass(7)
		c.Observe(1, proposed)
	}
	require.EqualValues(t, 700, c.NowMS())
}

func TestClockFollowsALeaderThatIsAhead(t *testing.T) {
	t.Parallel()
	f := &fakeTime{}
	leader, follower := replica.NewClock(1, f.monotonic), replica.NewClock(1, f.monotonic)
	leader.Observe(2, 60_000)
	f.pass(3) // simulate the replication latency
	follower.Observe(2, 60_000)
	require.EqualValues(t, 60_003, leader.NowMS())
	require.EqualValues(t, 60_000, follower.NowMS(), "the follower lags by the replication latency, and is never ahead")
	f.pass(1000)
	require.EqualValues(t, 61_000, follower.NowMS(), "the clock advances without new entries")
}

func TestClockStopsWhenItsAllowedRunningTimeEnds(t *testing.T) {
	t.Parallel()
	f := &fakeTime{}
	c := replica.NewClock(1, f.monotonic)
	require.Zero(t, c.RunFor(time.Second))
	f.pass(60_000)
	require.EqualValues(t, 1000, c.NowMS())
	require.Equal(t, 59*time.Second, c.RunFor(time.Second))
	f.pass(5)
	require.EqualValues(t, 1005, c.NowMS())
}

func TestClockDoesNotOverflow(t *testing.T) {
	t.Parallel()
	c := replica.NewClock(1, (&fakeTime{}).monotonic)
	c.Observe(0, 1<<64-1)
	require.Greater(t, c.NowMS(), uint64(1)<<40)
}

// TestClockNeverRunsFasterThanRealTime simulates random leader changes, restarts and apply delays. Between any two log entries, the shard
// clock must not advance by more than the real time, or a lease could expire early.
func TestClockNeverRunsFasterThanRealTime(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		f := &fakeTime{now: time.Duration(rapid.Int64Range(0, 1<<40).Draw(t, "start"))}
		start := f.now
		rng := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
		type entry struct{ proposer, clock uint64 }
		var log []entry
		nodes := make([]*replica.Clock, 3)
		ids, applied, at := make([]uint64, 3), make([]uint64, 3), make([]int, 3)
		last, lead := uint64(0), 0
		restart := func(i int) {
			last++
			ids[i], nodes[i] = last, replica.NewClock(last, f.monotonic)
			nodes[i].Observe(0, applied[i])
		}

		apply := func(i int) {
			e := log[at[i]]
			at[i]++
			applied[i] = max(applied[i], e.clock)
			nodes[i].Observe(e.proposer, e.clock)
		}

		for i := range nodes {
			restart(i)
		}
		// The state machine's clock must never run faster than real time. The test therefore tracks how far that clock is ahead of the
		// elapsed real time, and keeps the minimum so far. No leader's clock may be further ahead than that minimum.
		machine, ahead := int64(0), int64(math.MaxInt64)
		for range 200 {
			f.now += time.Duration(rng.Int64N(int64(50 * time.Millisecond)))
			passed := int64((f.now - start) / time.Millisecond)
			i := rng.IntN(len(nodes))
			switch rng.IntN(15) {
			case 12, 13, 14:
				nodes[i].RunFor(time.Duration(rng.Int64N(int64(time.Second))))
			case 0, 1, 2, 3:
				clock := int64(nodes[lead].NowMS())
				if ahead != math.MaxInt64 {
					require.LessOrEqual(t, clock-passed, ahead+1, "allow 1 ms for rounding")
				}
				machine = max(machine, clock)
				ahead = min(ahead, machine-passed)
				log = append(log, entry{ids[lead], uint64(clock)})
			case 4, 5: // a new leader first applies all earlier entries
				if restart(i); rng.IntN(2) == 0 || i == lead {
					for lead = i; at[i] < len(log); {
						apply(i)
					}
				}
			case 6:
				for lead = i; at[i] < len(log); {
					apply(i)
				}
			default:
				if at[i] < len(log) {
					apply(i)
				}
			}
		}
	})
}

// An entry from a paused leader may reach the log long after another leader has taken over. That entry must not make the clocks of the
// new leader and its followers diverge. Otherwise the next leader's clock could be ahead, and expire leases early.
func TestClockToleratesALateEntryOfAFormerLeader(t *testing.T) {
	t.Parallel()
	const paused, leads, follows = 1, 2, 3
	f := &fakeTime{}
	leader, follower := replica.NewClock(leads, f.monotonic), replica.NewClock(follows, f.monotonic)
	apply := func(proposer, clock uint64) {
		leader.Observe(proposer, clock)
		follower.Observe(proposer, clock)
	}
	straggler := leader.NowMS()
	apply(paused, straggler)
	f.pass(7000)
	apply(leads, leader.NowMS())
	onItsWay := leader.NowMS()
	apply(paused, straggler)
	apply(leads, onItsWay)
	f.pass(100)
	require.EqualValues(t, 7100, follower.NowMS())
	require.EqualValues(t, 7100, leader.NowMS())
}
