package replica

import (
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// A Clock is a node's estimate of a shard's clock, on which deadlines such as those of leases are based. The shard clock
// counts the milliseconds for which the shard was served. It follows monotonic clocks, so wall clocks do not affect it.
//
// Each log entry carries its proposer's estimate, and the state machine's clock is the highest value that it has applied.
//
//	C1: an estimate never exceeds an applied entry's clock by more than the time since that entry was proposed. No leader
//	    can therefore expire a lease early.
//
// A follower maintains C1 by adopting the clock of each entry, even if that sets it back, because the leader's clock may
// have stopped for longer than its own. A leader's own entries never set it back, or the clock would lose the commit latency
// of every entry. They do set it forward, because a late entry of an earlier leader may have set it back.
//
// The clock runs freely until the first call of RunFor. It is safe for concurrent use.
type Clock struct {
	monotonic func() time.Duration
	state     atomic.Pointer[clockState]

	// mu serializes changes of state.
	mu sync.Mutex
	// own is this node's proposer ID.
	own uint64
}

// clockState is immutable. The estimate is offset plus the monotonic time, up to the monotonic time stopsAt.
type clockState struct{ offset, stopsAt time.Duration }

// never is the stopsAt of a clock that runs freely.
const never = time.Duration(math.MaxInt64)

// NewClock returns a clock at 0 for the node with this proposer ID. monotonic returns the time since a fixed moment.
func NewClock(proposer uint64, monotonic func() time.Duration) *Clock {
	c := &Clock{monotonic: monotonic, own: proposer}
	c.state.Store(&clockState{offset: -monotonic(), stopsAt: never})
	return c
}

// SystemMonotonic is the monotonic time since it was called, as NewClock takes
// it.
func SystemMonotonic() func() time.Duration {
	start := time.Now()
	return func() time.Duration { return time.Since(start) }
}

// Observe records the clock of an entry that was just applied. The proposer is 0 for the clock of the stored state.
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
