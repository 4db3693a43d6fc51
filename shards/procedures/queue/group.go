package queue

import (
	"cmp"
	"math"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/internal/tokenbucket"
)

// A group is an operation's view of a message group that has limits or is paused. A group has one lane for each
// priority. A row is stored for the group only while the token bucket of its rate limit is not full.
type group struct {
	name string
	*internalv1.QueueRoom
	existed bool
	allowed capacity
}

// limitsGroups reports whether the queue limits the deliveries of any message group.
func (q *queue) limitsGroups() bool { return q.GetOverrides() > 0 || q.groupBounds() != (bounds{}) }

// limited reports whether the deliveries of a group are limited.
func (q *queue) limited(group string) bool { return q.boundsOf(group) != (bounds{}) }

// boundsOf returns the limits of one group, including its override.
func (q *queue) boundsOf(group string) bounds {
	b := q.groupBounds()
	o := q.override(group)
	if o == nil {
		return b
	}
	if !q.GetSettings().GetFifo() { // the queue may have become FIFO since the limit was set
		b.inFlight = cmp.Or(o.GetLimits().GetInFlightMax(), b.inFlight)
	}
	b.perSecond, b.paused = cmp.Or(o.GetLimits().GetDeliveriesPerSecond(), b.perSecond), o.GetPause() != nil
	return b
}

const (
	priorities = priorityMax + 1
	// prioritiesKnown is a flag in QueueState.priorities. If it is set, the lower bits of that field, one per priority, include
	// every priority that is in use. Otherwise, any priority may be in use.
	prioritiesKnown = 1 << priorities
)

// lanesOf returns the lanes of a group.
func (q *queue) lanesOf(name string) (lanes []*lane) {
	for priority := range uint32(priorities) {
		if q.GetPriorities()&prioritiesKnown == 0 || q.GetPriorities()&(1<<priority) != 0 {
			lanes = append(lanes, q.lane(laneID{priority, name}))
		}
	}
	return lanes
}

// group loads a group and records its current capacity. An operation must call it before it changes the group's lanes.
func (q *queue) group(name string) *group {
	if g := q.groups[name]; g != nil {
		return g
	}
	g := &group{name: name, QueueRoom: &internalv1.QueueRoom{}}
	b := q.boundsOf(name)
	if b.perSecond > 0 {
		if stored := procedure.ReadRow[internalv1.QueueRoom](q.rows, q.groupKey(name)); stored != nil {
			g.QueueRoom, g.existed = stored, true
		}
	}

	inFlight := uint64(0)
	for _, l := range q.lanesOf(name) {
		inFlight += l.GetInFlight()
		g.allowed.waited += l.waiting()
	}

	if g.allowed.left = g.GetLeft(); !g.existed {
		g.allowed.left = b.left(inFlight, nil, q.tx.ClockMS())
	}
	if q.groups == nil {
		q.groups = make(map[string]*group)
	}

	q.groups[name] = g
	q.grouped = append(q.grouped, g)
	return g
}

// groupLeft returns how many deliveries a group's limits allow now.
func (q *queue) groupLeft(g *group) uint64 {
	inFlight := uint64(0)
	for _, l := range q.lanesOf(g.name) {
		inFlight += l.GetInFlight()
	}
	b := q.boundsOf(g.name)
	if b.perSecond > 0 {
		full := paceOf(b.perSecond).take(g.GetFullNs(), g.allowed.delivered, q.tx.ClockMS())
		return b.left(inFlight, &internalv1.QueueRoom{FullNs: full}, q.tx.ClockMS())
	}
	return b.left(inFlight, nil, q.tx.ClockMS())
}

// laneToChange returns a lane that is about to gain or lose a message. It first loads the group if it has limits.
func (q *queue) laneToChange(id laneID) *lane {
	if q.limitsGroups() {
		q.Priorities |= 1 << id.priority
	}
	if q.limited(id.group) {
		q.group(id.group)
	}
	return q.lane(id)
}

// leftFor returns how many more deliveries the limits of the lane's group allow now.
func (q *queue) leftFor(l *lane) uint64 {
	if !q.limited(l.id.group) {
		return math.MaxUint64
	}
	return q.groupLeft(q.group(l.id.group))
}

// delivered counts one delivery toward the rate limits of the queue and of the lane's group.
func (q *queue) delivered(l *lane) {
	q.allowed.delivered++
	if q.limited(l.id.group) {
		q.group(l.id.group).allowed.delivered++
	}
}

// saveGroups adds the lanes of each loaded group to the rings or removes them, as the group's limits require. It also stores
// the group's token bucket.
func (q *queue) saveGroups() {
	for _, g := range q.grouped {
		left := q.groupLeft(g)
		for _, l := range q.lanesOf(g.name) {
			q.settle(l)
		}
		q.arrived += int(g.allowed.opened(left))
		if b := q.boundsOf(g.name); b.perSecond > 0 {
			g.Left = left
			q.saveRate(g, paceOf(b.perSecond))
		} else {
			q.dropRate(g) // its override may have been removed
		}
	}
	switch {
	case !q.limitsGroups():
		q.Priorities = 0
	case q.messages() == 0:
		q.Priorities = prioritiesKnown
	}
}

// saveRate stores a group's token bucket and sets its timer, or deletes the row if the bucket is full.
func (q *queue) saveRate(g *group, p pace) {
	now := q.tx.ClockMS()
	g.FullNs = min(p.take(g.GetFullNs(), g.allowed.delivered, now), now*tokenbucket.MillisecondNS+p.timeFor(p.Burst))
	if g.GetFullNs() <= now*tokenbucket.MillisecondNS {
		q.dropRate(g)
		return
	}
	wake := tokenbucket.RoundUpMS(g.GetFullNs())
	if p.left(g.GetFullNs(), now) == 0 {
		wake = p.againMS(g.GetFullNs())
	}
	q.wakeForCapacity(g.QueueRoom, wake, q.laneTimer(timerGroup, laneID{group: g.name}))
	procedure.WriteRow(q.tx, q.groupKey(g.name), g.QueueRoom)
}

// dropRate deletes a group's token bucket and its timer, if it has them.
func (q *queue) dropRate(g *group) {
	if g.GetWakeMs() != 0 {
		q.tx.CancelWakeAt(g.GetWakeMs(), q.laneTimer(timerGroup, laneID{group: g.name}))
	}
	if g.existed {
		q.tx.DeleteRow(q.groupKey(g.name))
	}
}

// wakeGroup makes messages available that a group's rate limit was holding back.
func (q *queue) wakeGroup(name string) {
	q.change()
	if q.boundsOf(name).perSecond == 0 { // the per-group rate limit has been removed since the timer was set
		q.tx.DeleteRow(q.groupKey(name))
		return
	}
	if g := q.group(name); g.GetWakeMs() <= q.tx.ClockMS() {
		g.WakeMs = 0
	}
}

// relist sets a timer that goes through all lanes. It adds each to its ring or removes it, as changed per-group limits require, and
// sets the retention timers that a pause has suspended.
func (q *queue) relist() {
	q.tx.WakeAt(q.tx.ClockMS(), q.laneTimer(timerLanes, laneID{}))
}

// wakeLanes updates a slice of the lanes for relist, starting with the lane that has the given ID. It reports whether it has reached
// the end, and otherwise sets a timer of the given kind to continue.
func (q *queue) wakeLanes(timer byte, from laneID) (done bool) {
	q.change()
	q.groupLimitsChanged = true
	for looked := 0; !q.sliceDone(looked); looked++ {
		l := q.laneFrom(from)
		if l == nil {
			return true
		}
		q.resumeExpiry(l)
		served := l.inServedRing()
		if q.settle(l); !served && l.inServedRing() {
			q.arrived += int(min(l.waiting(), q.leftFor(l)))
		}
		from = l.id.after()
	}
	q.tx.WakeAt(q.tx.ClockMS(), q.laneTimer(timer, from))
	return false
}

func (q *queue) groupKey(name string) []byte {
	return append(q.key(groupRows, len(name)), name...)
}

// rest cancels the rate limit timer of a message group. It is called when the group's row is deleted because its queue was
// purged.
func (q *queue) rest(name, row []byte) {
	if at := procedure.DecodeRow[internalv1.QueueRoom](row).GetWakeMs(); at != 0 {
		q.tx.CancelWakeAt(at, q.laneTimer(timerGroup, laneID{group: string(name)}))
	}
}
