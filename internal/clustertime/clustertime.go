// Package clustertime keeps a wrong system clock from deleting data or running schedules early.
//
// Cluster time is the system time while that agrees with a majority of nodes, and otherwise the majority's time. If it
// would jump, it continues on the monotonic clock until the jump has lasted for a while. Until a majority has agreed for the
// first time, it is the earliest plausible time of any node, because running late does less harm than running early.
//
// Credentials must be checked against the system clock instead, and timeouts against the monotonic clock.
package clustertime

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/flotillakv/flotilla/internal/quorum"
)

// SkewMax is the tolerated difference between the clocks of two nodes. Skew affects creation times, compaction by age and logs, but
// not leases or locks.
const SkewMax = 500 * time.Millisecond

const (
	// Tolerance is the largest difference between clocks that agree, and the largest jump that is followed immediately.
	Tolerance = 90 * time.Second
	// jumpDelay is how long a larger jump is ignored. It must end, because the jump may be a correction, and because the
	// monotonic clock stops while a machine is suspended.
	jumpDelay = 5 * time.Minute
	// probation is how long a node without peers distrusts its clock after a start or a jump.
	probation = time.Hour
)

// TimedOut reports whether a stored deadline, which was at most timeout away when it was set, no longer applies. That includes a
// deadline too far in the future, which a clock that was ahead has set. Waiting for it could take years.
func TimedOut(deadline time.Time, timeout time.Duration, now time.Time) bool {
	return deadline.Before(now) || InFuture(deadline.Add(-timeout), now)
}

// InFuture reports whether the stored time of a past event is so far after now that one of the two comes from a wrong clock.
func InFuture(event, now time.Time) bool {
	return event.Sub(now) > 2*Tolerance // two nodes can differ from the majority in opposite directions
}

// A Reading is a clock's time, expressed as what that clock would have shown when the Clock was created. It therefore stays
// constant until that clock jumps.
type Reading struct{ origin time.Time }

func (r Reading) agrees(other Reading) bool { return r.origin.Sub(other.origin).Abs() <= Tolerance }

// A Clock provides cluster time. It is safe for concurrent use.
type Clock struct {
	system  func() time.Time
	created time.Time

	mu sync.Mutex
	// current has been in effect since currentAt, and jump has been ignored since jumpAt.
	current, jump     Reading
	currentAt, jumpAt time.Time
	// majority is the last time on which a majority agreed, or nil.
	majority *Reading
	// earliest stands in for majority while that is nil. It is nil too until another node's clock has been read.
	earliest *Reading
	hasPeers bool

	// compare asks the other nodes for their time, and calls Vote.
	compare func()
	// comparing is set by the first call of Confirm, which closes compared when it is done.
	comparing atomic.Bool
	compared  chan struct{}
}

// New returns a Clock that starts at the system time.
func New(system func() time.Time) *Clock {
	c := &Clock{system: system, created: time.Now(), compared: make(chan struct{})}
	c.current, c.currentAt = c.Read(system()), c.created
	return c
}

// SetComparison sets the function with which Confirm compares clocks. Call it before the Clock is shared.
func (c *Clock) SetComparison(compare func()) { c.compare = compare }

// Confirm compares the clocks of the nodes once, unless a majority has already agreed. A node that starts before all others
// cannot compare its clock at that point, so it calls Confirm before it first dates a log entry. c can be nil.
func (c *Clock) Confirm() {
	if c == nil || c.compare == nil {
		return
	}
	if c.comparing.Swap(true) {
		<-c.compared // unlike sync.Once, a channel lets a fake clock advance
		return
	}
	defer close(c.compared)
	c.mu.Lock()
	unconfirmed := c.hasPeers && c.majority == nil
	c.mu.Unlock()
	if unconfirmed {
		c.compare()
	}
}

// Read converts the time that some clock shows right now.
func (c *Clock) Read(now time.Time) Reading {
	return Reading{now.Round(0).Add(-time.Since(c.created))}
}

// Vote takes the number of voting nodes, and the readings of those that are reachable. Both include this node if it votes.
// past is a time that is known to have passed. A clock that shows an earlier time is not plausible.
func (c *Clock) Vote(voters int, readings []Reading, past time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hasPeers = voters > 1; !c.hasPeers {
		c.majority, c.earliest = nil, nil
		return
	}
	sorted := slices.SortedFunc(slices.Values(readings), func(a, b Reading) int { return a.origin.Compare(b.origin) })
	for first, last := 0, quorum.Size(voters)-1; last < len(sorted); first, last = first+1, last+1 {
		if !sorted[first].agrees(sorted[last]) {
			continue
		}
		middle := sorted[(first+last)/2]
		if c.majority == nil { // the node may have started with a wrong clock
			c.current = middle
		}
		c.majority = &middle
		return
	}
	if c.majority != nil || len(sorted) < 2 {
		return
	}
	floor := c.Read(past.Add(-Tolerance))
	if i := slices.IndexFunc(sorted, func(r Reading) bool { return r.origin.After(floor.origin) }); i >= 0 {
		if c.earliest == nil {
			c.current = sorted[i]
		}
		c.earliest = &sorted[i]
	}
}

// Now returns the cluster time. It has a monotonic reading only while it equals the system time.
func (c *Clock) Now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := c.system()
	local := c.Read(now)
	if others := cmp.Or(c.majority, c.earliest); others == nil || local.agrees(*others) {
		c.follow(local)
	} else {
		c.follow(*others)
	}
	if c.current.origin.Equal(local.origin) {
		return now
	}
	return c.current.origin.Add(time.Since(c.created))
}

func (c *Clock) follow(r Reading) {
	switch {
	case r.agrees(c.current):
		c.current, c.jump = r, Reading{}
	case !r.agrees(c.jump):
		c.jump, c.jumpAt = r, time.Now()
	case time.Since(c.jumpAt) >= jumpDelay:
		c.current, c.currentAt, c.jump = r, time.Now(), Reading{}
	}
}

// Defers reports whether an automatic deletion must wait although its deadline is before Now. Call it after Now.
func (c *Clock) Defers(deadline time.Time) bool { return deadline.Before(c.DefersBefore()) }

// DefersBefore returns the earliest deadline that an automatic deletion may act on.
//
// A node cannot tell downtime from a clock that is ahead. Until its time is confirmed, it therefore acts only on deadlines
// that it has seen pass. Afterwards, or if c is nil, the result is the zero time.
func (c *Clock) DefersBefore() time.Time {
	if c == nil {
		return time.Time{}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.majority != nil && c.majority.agrees(c.current) || !c.hasPeers && time.Since(c.currentAt) >= probation {
		return time.Time{}
	}
	return c.current.origin.Add(c.currentAt.Sub(c.created) - Tolerance)
}
