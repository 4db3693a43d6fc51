package queue

import (
	"encoding/binary"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// Below feature level 9, a message stays counted as in flight forever if it has expired by the time its consumer's
// lease ends. Such a message uses up part of an in-flight limit, and blocks its FIFO group. The in-flight messages of each queue
// are therefore recounted once after the shard reaches that level. The recount goes lane by lane in small steps, because other
// commands wait while a step runs.
//
// Messages are received and settled between steps. recountMoved adjusts the partial count for them, so the recount also works
// for lanes with many messages in flight.

// recountPauseMS is the pause between the steps of a recount. Without a pause, the next step would run in the same command,
// because a command that sets a timer that is already due also fires that timer.
const recountPauseMS = 10

// needsRecount reports whether the queue's recount is pending or in progress.
func (q *queue) needsRecount() bool { return !q.GetRecounted() && !predatesInFlightFix(q.tx) }

// recountOnce starts the recount when a queue is first changed at level 9 or above. A queue with no messages in flight needs
// no recount.
func (q *queue) recountOnce() {
	if !q.needsRecount() {
		return
	}
	if q.GetInFlight() == 0 {
		q.Recounted = true
		return
	}
	if _, begun := q.tx.Row(q.recountKey()); !begun {
		procedure.WriteRow(q.tx, q.recountKey(), &internalv1.QueueDelivered{})
		q.tx.WakeAt(q.tx.ClockMS(), q.timer(timerRecount, 0))
	}
}

// recountMoved adjusts the partial count of an unfinished recount. The last parameter is 1 when a message is delivered, and -1
// when a message is acknowledged or returned. recountMoved does not check the feature level, because the recount may have been
// started by a command that required a higher level than the shard had reached.
func (q *queue) recountMoved(id laneID, place uint64, by int) {
	if q.GetRecounted() {
		return
	}
	c := procedure.ReadRow[internalv1.QueueDelivered](q.tx, q.recountKey())
	if c != nil && id == (laneID{c.GetPriority(), c.GetGroup()}) && place < c.GetPlace() {
		c.Number = uint32(int(c.GetNumber()) + by)
		procedure.WriteRow(q.tx, q.recountKey(), c)
	}
}

// wakeRecount runs the next step of the recount.
func (q *queue) wakeRecount() {
	c := procedure.OrNew(procedure.ReadRow[internalv1.QueueDelivered](q.tx, q.recountKey()))
	l := q.lane(laneID{c.GetPriority(), c.GetGroup()})
	for looked, bytes := 0, 0; !q.GetRecounted(); looked++ {
		if q.sliceDone(looked) || procedure.PredatesWorkLimits(q.tx) && bytes >= answerBytesMax {
			procedure.WriteRow(q.tx, q.recountKey(), c)
			q.tx.WakeAt(q.tx.ClockMS()+recountPauseMS, q.timer(timerRecount, 0))
			return
		}
		if uint64(c.GetNumber()) < l.GetInFlight() {
			if place, size, ok := q.nextUnderWay(l, c.GetPlace()); ok {
				c.Number, c.Place, bytes = c.GetNumber()+1, place+1, bytes+size
				continue
			}
			q.forgetLost(l, l.GetInFlight()-uint64(c.GetNumber()))
		}
		if l = q.laneFrom(l.id.after()); l == nil {
			q.change()
			q.Recounted = true
			break
		}
		c = &internalv1.QueueDelivered{Priority: l.id.priority, Group: l.id.group}
	}
	q.tx.DeleteRow(q.recountKey())
}

// nextUnderWay finds a lane's first in-flight message at or after a position. A message is in flight if its row still exists
// although the lane has advanced past it.
func (q *queue) nextUnderWay(l *lane, from uint64) (place uint64, size int, ok bool) {
	for _, places := range [][2]uint64{{from, l.GetFirst()}, {max(from, backPlaces), backPlaces | l.GetBackFirst()}} {
		if places[0] >= places[1] {
			continue
		}
		if key, row, ok := q.tx.Next(q.messageKey(l.id, places[0]), q.messageKey(l.id, places[1])); ok {
			return binary.BigEndian.Uint64(key[len(key)-8:]), len(row), true
		}
	}
	return 0, 0, false
}

// forgetLost corrects the in-flight counts of a lane and of the queue, by subtracting the given number of messages that the
// recount did not find.
func (q *queue) forgetLost(l *lane, lost uint64) {
	q.change()
	q.laneToChange(l.id)
	l.InFlight -= lost
	q.InFlight -= min(lost, q.GetInFlight())
	if q.GetSettings().GetFifo() && l.ready() > 0 {
		q.arrived++ // the group's next message becomes available
	}
	q.settle(l)
}
