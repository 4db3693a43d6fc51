package replica

import (
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// A Clock is a replica's estimate of the shard clock, on which deadlines such as those of leases are based. The shard clock
// counts the milliseconds for which the shard was served. Each log entry carries its proposer's estimate, and the state machine's
// clock is the highest value that it has applied.
//
//	C1: an estimate that a leader puts into an entry exceeds the machine's clock at an earlier entry by no more than the real
//	    time since that earlier entry was proposed.
//
// A lease never expires before its TTL has passed in real time. The argument is:
//
//  1. A grant or renewal sets the deadline to the machine's clock at its entry, plus the TTL and a margin (Machine.deadline).
//     The entry was proposed after the holder sent its request.
//  2. A lease expires only when the machine's clock has reached the deadline (Machine.dueLeases), so some later entry must
//     carry a clock that high. By C1, that entry was proposed at least a TTL after the grant or renewal. It remains to show C1.
//  3. An estimate changes in only two ways. It advances with the node's monotonic clock, unless it is stopped (RunFor). Or it
//     is set to a value from the log, at some time after that value was proposed (Observe). Neither can gain on real time.
//     Wall clocks play no part, so it does not matter if they jump or differ between nodes.
//  4. Only leaders propose (shard.checkProposable), so C1 holds for as long as the leader stays the same. A leader's own entries
//     never set its estimate back, or the clock would lose the commit latency of every entry. They do set it forward, because
//     a late entry of an earlier leader may have set it back.
//  5. A follower's estimate can be ahead of the leader's, whose clock may have stopped for longer. A follower therefore adopts
//     the clock of each entry that it applies, even if that sets it back. If it is elected before it has applied all entries
//     that it received, it falls back to the machine's clock before its first proposal (servedTime.elected, from
//     feature level 11 on).
//  6. After a restart or a snapshot, the estimate starts from the stored clock (Replica.load). That only loses time.
//  7. The leadership check of step 4 is not atomic with the proposal. The entry of a leader that is deposed in between is dropped.
//     It is not forwarded (engine.Gate), and the replica cannot become a candidate until Raft has the entry (shard.mayCampaign).
//     Raft empties its queue of proposals in every step, and winning the election takes a further step.
//
// A lease that is not renewed does expire, provided that the shard has a leader and a quorum, and disk space for its log:
//
//  1. The leader's estimate runs while its followers respond and its log is not stuck (confirmLeading in shards/host).
//  2. The clock keeps most of its progress when the leader changes. Followers run their own estimates, and a shard with leases
//     logs its clock at least every five seconds, which limits what a crash loses. A new leader logs it more often at first, so
//     the clock advances even if leaders keep crashing (servedTime.logInterval). An election changes no deadline.
//  3. The leader compares its estimate with the earliest deadline at least every 100 ms, and proposes an expiry once it is reached
//     (expireDue). The entry carries the estimate, so the machine's clock reaches the deadline too.
//  4. The grace period after an outage never spares a lease that is five seconds overdue, so repeated outages cannot keep a
//     lease alive (servedTime.grace). Leases do pause while their namespace is asleep, quarantined or between two shards.
//
// The first argument has three limits. It assumes that monotonic clocks run at the rate of real time. It counts the TTL from the
// request: a holder may count from the response only if that arrives within the margin of 250 ms. And a sole voter elects itself
// without messages, so step 7 does not hold if all other voters are removed while one proposal is stalled.
//
// A Clock runs freely until the first call of RunFor. It is safe for concurrent use.
type Clock struct {
	monotonic func() time.Duration
	state     atomic.Pointer[clockState]

	// mu serializes the updates of the state field. Reads do not need it.
	mu sync.Mutex
	// own is this node's proposer ID.
	own uint64
}

// clockState is an immutable state of a Clock. The estimate of the shard clock is offset plus the current monotonic time. Once
// the monotonic time reaches stopsAt, the estimate stops advancing.
type clockState struct{ offset, stopsAt time.Duration }

// never is the value of clockState.stopsAt for a clock that does not stop.
const never = time.Duration(math.MaxInt64)

// NewClock returns a clock at 0 for the node with this proposer ID. monotonic returns the time since a fixed moment.
func NewClock(proposer uint64, monotonic func() time.Duration) *Clock {
	c := &Clock{monotonic: monotonic, own: proposer}
	c.state.Store(&clockState{offset: -monotonic(), stopsAt: never})
	return c
}

// SystemMonotonic returns a function for NewClock that reports the monotonic time since this call.
func SystemMonotonic() func() time.Duration {
	start := time.Now()
	return func() time.Duration { return time.Since(start) }
}

// Observe sets the estimate to the shard clock value in an entry that was just applied. An entry that this node proposed can only
// set it forward. Pass 0 as the proposer if the value comes from the stored state and not from an entry.
func (c *Clock) Observe(proposer, clockMS uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.state.Load()
	offset := time.Duration(min(clockMS, uint64(never/time.Millisecond)))*time.Millisecond - min(c.monotonic(), s.stopsAt)
	if offset > s.offset || proposer != c.own {
		c.state.Store(&clockState{offset, s.stopsAt})
	}
}

// RunFor lets the clock run for d from now, after which it stops until the next call. It returns for how long the clock had
// been stopped.
func (c *Clock) RunFor(d time.Duration) (stopped time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	s, now := c.state.Load(), c.monotonic()
	stopped = now - min(now, s.stopsAt)
	c.state.Store(&clockState{s.offset - stopped, now + d})
	return stopped
}

// NowMS returns the estimate in milliseconds.
func (c *Clock) NowMS() uint64 {
	s := c.state.Load()
	return uint64(max(0, s.offset+min(c.monotonic(), s.stopsAt)).Milliseconds())
}
