package queue

import (
	"math/bits"
)

// The index lists a queue's lanes by size class, largest first, so that the largest groups are found without reading the others
// (group_list.go). A class covers the sizes between two powers of two, so most sends and acknowledgments leave the index alone. Lanes
// with a single message and the lanes of the empty group are left out, so ungrouped queues and short-lived groups pay nothing for it.

// size returns the number of waiting and in-flight messages. A delivery does not change it.
func (l *lane) size() uint64 { return l.waiting() + l.GetInFlight() }

// sizeClass returns the class under which a lane must be indexed, or 0 if it must not be.
func (l *lane) sizeClass() uint32 {
	if l.id.group == "" {
		return 0
	}
	return uint32(bits.Len64(l.size() / 2))
}

// largestOf returns the largest size of a lane in a size class.
func largestOf(class uint32) uint64 { return 2<<class - 1 }

// reindex moves a lane that is being saved to its size class.
func (q *queue) reindex(l *lane) {
	class := l.sizeClass()
	if !q.GetIndexed() || class == l.GetSizeClass() {
		return
	}
	if l.GetSizeClass() != 0 {
		q.tx.DeleteRow(q.sizeKey(l.GetSizeClass(), l.id))
	}
	if l.SizeClass = class; class != 0 {
		q.tx.AddRow(q.sizeKey(class, l.id), nil)
	}
}

// startIndex starts to maintain the index and the withheld rings. A timer adds the lanes that were stored without them.
func (q *queue) startIndex() {
	if q.GetIndexed() || predatesGroupIndex(q.tx) {
		return
	}
	q.Indexed = true
	if q.Backfilling = q.GetReady()+q.GetInFlight() > 0; q.GetBackfilling() {
		q.tx.WakeAt(q.tx.ClockMS(), q.laneTimer(timerBackfill, laneID{}))
	}
}

// wakeBackfill indexes a slice of the lanes. Saving them is enough for that.
func (q *queue) wakeBackfill(from laneID) {
	q.Backfilling = !q.wakeLanes(timerBackfill, from)
}
