package queue

import (
	"math"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/internal/tokenbucket"
)

// A queue can limit the number of messages in flight and the deliveries per second, both for the whole queue and for each group
// (Q5). A queue without limits stores no record of its remaining capacity, so it pays nothing for this feature.
//
// When a whole queue reaches its limit, its lanes stay in their rings, but the queue does not report that messages are ready.
// When a group reaches its limit, its lanes move to the withheld rings, so a receive never has to scan them.

// limits returns the queue's settings if their delivery limits are enforced, and otherwise nil.
func (q *queue) limits() *flotillav1.QueueSettings {
	if q.GetSettings() == nil || predatesLimits(q.tx) {
		return nil
	}
	return q.GetSettings()
}

// bounds holds the delivery limits of a queue, or of each of its groups. 0 means no limit.
type bounds struct {
	inFlight  uint32
	perSecond float64
	paused    bool
}

func (q *queue) bounds() bounds {
	limits := q.limits()
	return bounds{inFlight: limits.GetInFlightMax(), perSecond: limits.GetDeliveriesPerSecond(), paused: q.paused()}
}

// groupBounds returns the limits of a group that has no override.
func (q *queue) groupBounds() bounds {
	limits := q.limits()
	return bounds{inFlight: limits.GetGroupInFlightMax(), perSecond: limits.GetGroupDeliveriesPerSecond()}
}

// left returns how many deliveries the limits allow now.
func (b bounds) left(inFlight uint64, r *internalv1.QueueRoom, clockMS uint64) uint64 {
	if b.paused {
		return 0
	}
	left := uint64(math.MaxUint64)
	if b.inFlight > 0 {
		left = max(uint64(b.inFlight), inFlight) - inFlight
	}
	if b.perSecond > 0 {
		left = min(left, paceOf(b.perSecond).left(r.GetFullNs(), clockMS))
	}
	return left
}

// A pace describes a token bucket that gains one token per period. The only state that has to be stored for such a bucket is the
// time at which it will be full.
type pace struct{ tokenbucket.Pace }

const (
	secondNS = 1e9
	// wakesPerSecond limits how often a rate limit's timer fires. At high rates, each firing allows several deliveries.
	wakesPerSecond = 20
)

func paceOf(perSecond float64) pace {
	perSecond = min(max(perSecond, rateMin), rateMax) // rates stored before feature level 9 were not validated
	return pace{tokenbucket.Pace{Rate: 1, PeriodNS: uint64(math.Ceil(secondNS / perSecond)), Burst: uint64(max(1, perSecond))}}
}

func (p pace) left(fullNS, clockMS uint64) uint64 {
	now := clockMS * tokenbucket.MillisecondNS
	return p.Left(p.Gained(max(fullNS, now) - now))
}

// take removes one token from the bucket for each delivery, and returns the new time at which the bucket will be full.
func (p pace) take(fullNS, deliveries, clockMS uint64) uint64 {
	if deliveries == 0 {
		return fullNS
	}
	return max(fullNS, clockMS*tokenbucket.MillisecondNS) + p.timeFor(deliveries)
}

// againMS returns the shard clock time at which deliveries resume after the bucket has become empty.
func (p pace) againMS(fullNS uint64) uint64 {
	some := max(1, p.Burst/wakesPerSecond)
	return tokenbucket.RoundUpMS(fullNS - min(fullNS, p.timeFor(p.Burst-some)))
}

// timeFor returns the nanoseconds in which the bucket gains the tokens.
func (p pace) timeFor(tokens uint64) uint64 {
	return p.TimeFor(tokenbucket.Tokens{InTransaction: tokens})
}

// capacity tracks the delivery limits of a queue or a group during one operation. It records how many deliveries the limits
// allowed when the operation began (left), how many messages were waiting at that time (waited), and how many deliveries the
// operation has made (delivered).
type capacity struct{ left, waited, delivered uint64 }

// opened returns how many messages that the limits were holding back have become available, given the number of deliveries
// that the limits allow now. Capacity that already existed before the operation is not counted, because receivers were already
// signaled for it.
func (r capacity) opened(left uint64) uint64 {
	expected := r.left - min(r.left, r.delivered)
	return min(max(left, expected)-expected, r.waited-min(r.waited, r.left))
}

// capacityBefore returns the queue's capacity at the start of the current operation, as the previous operation stored it.
func (q *queue) capacityBefore() capacity {
	left := uint64(math.MaxUint64)
	if q.GetRoom() != nil {
		left = q.GetRoom().GetLeft()
	}
	return capacity{left: left, waited: q.GetReady()}
}

// left returns how many deliveries the queue's limits allow now.
func (q *queue) left() uint64 { return q.bounds().left(q.GetInFlight(), q.GetRoom(), q.tx.ClockMS()) }

// atLimit reports whether the queue's limits or its pause allowed no more deliveries when the queue was last saved.
func (q *queue) atLimit() bool { return q.GetRoom() != nil && q.GetRoom().GetLeft() == 0 }

// saveCapacity stores how many more deliveries the queue's limits allow. It returns the number of waiting receivers that
// should be woken.
func (q *queue) saveCapacity() int {
	b := q.bounds()
	if b == (bounds{}) {
		q.dropCapacity()
		return q.arrived + int(q.allowed.opened(math.MaxUint64))
	}
	q.Room = procedure.OrNew(q.GetRoom())
	if b.perSecond > 0 {
		p := paceOf(b.perSecond)
		q.Room.FullNs = min(p.take(q.GetRoom().GetFullNs(), q.allowed.delivered, q.tx.ClockMS()), q.tx.ClockMS()*tokenbucket.MillisecondNS+p.timeFor(p.Burst))
		if len(q.GetRings()) > 0 && p.left(q.GetRoom().GetFullNs(), q.tx.ClockMS()) == 0 {
			q.wakeForCapacity(q.Room, p.againMS(q.GetRoom().GetFullNs()), q.timer(timerRate, 0))
		}
	}
	q.Room.Left = q.left()
	left := q.GetRoom().GetLeft()
	if q.GetSettings().GetFifo() || q.limitsGroups() || q.groupLimitsChanged { // waiting messages may have been blocked by their group
		return int(min(uint64(q.arrived)+q.allowed.opened(left), left))
	}
	told := min(q.allowed.left, q.allowed.waited)
	told -= min(told, q.allowed.delivered)
	return int(max(min(left, q.GetReady()), told) - told)
}

// dropCapacity deletes the stored capacity and cancels the rate limit timer of a queue that no longer has delivery limits.
func (q *queue) dropCapacity() {
	if q.GetRoom().GetWakeMs() != 0 {
		q.tx.CancelWakeAt(q.GetRoom().GetWakeMs(), q.timer(timerRate, 0))
	}
	q.Room = nil
}

// wakeForCapacity sets a timer for the time at which a rate limit will allow deliveries again, unless an earlier timer is
// already set.
func (q *queue) wakeForCapacity(r *internalv1.QueueRoom, clockMS uint64, timer []byte) {
	if r.GetWakeMs() != 0 && r.GetWakeMs() <= clockMS {
		return
	}
	if r.GetWakeMs() != 0 {
		q.tx.CancelWakeAt(r.GetWakeMs(), timer)
	}
	r.WakeMs = clockMS
	q.tx.WakeAt(clockMS, timer)
}

// wakeRate makes messages available that the queue's rate limit was holding back.
func (q *queue) wakeRate() {
	if at := q.GetRoom().GetWakeMs(); at == 0 || at > q.tx.ClockMS() {
		return
	}
	q.change()
	q.Room.WakeMs = 0
}
