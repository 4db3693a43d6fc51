package queue

import (
	"encoding/binary"

	"github.com/flotillakv/flotilla/shards/procedure"
)

// These are the kinds of timers. A timer's name consists of its kind, the queue's name, the queue's generation, and an identifier
// of the object that the timer is for. Timers of a purged generation are ignored. Lease attachments use the same names without
// the first byte.
const (
	timerVisibility = iota + 1 // ends the visibility timeout of a delivery
	timerDelayed
	timerDedup
	timerIdle
	timerRemoval
	timerExpiry // removes expired messages from a lane
	timerHeld   // ends the retry delay of a lane
	timerMoments
	timerLatest // fires at the fallback deadline of a delayed message (see moment.latestMS)
	timerRate
	timerGroup // resumes a group that its rate limit was holding back
	timerLanes // continues updating the rings, starting at a given lane
	timerRecount
	timerPush
	timerOrphans  // returns the messages of ended leases
	timerJobs     // deletes finished jobs; its name has a batch number in place of a generation
	timerBackfill // continues indexing the lanes of an earlier feature level
)

func timerKinds() map[byte]string {
	return map[byte]string{
		timerVisibility: "visibility", timerDelayed: "shard clock delay", timerDedup: "deduplication", timerIdle: "idle",
		timerRemoval: "purge", timerExpiry: "retention", timerHeld: "retry delay", timerMoments: "delay",
		timerLatest: "delay fallback", timerRate: "rate", timerGroup: "group rate", timerLanes: "group limits",
		timerRecount: "recount", timerPush: "push reminder", timerOrphans: "orphans", timerJobs: "finished jobs",
		timerBackfill: "group index",
	}
}

// timer returns the name of a delivery's timer. For a timer of the whole queue, delivery is 0.
func (q *queue) timer(kind byte, delivery uint64) []byte {
	return binary.BigEndian.AppendUint64(procedure.NumberedKey(kind, q.name, q.GetLife(), 8), delivery)
}

// laneTimer returns the name of a lane's timer.
func (q *queue) laneTimer(kind byte, id laneID) []byte {
	return append(append(procedure.NumberedKey(kind, q.name, q.GetLife(), 1+len(id.group)), byte(id.priority)), id.group...)
}

func wake(tx procedure.Tx, name []byte) {
	queue, life, rest := procedure.SplitNumbered(name[1:])
	s := &session{tx: tx}
	switch name[0] {
	case timerRemoval:
		remove(s, queue, life)
		s.save()
		return
	case timerJobs:
		wakeFinished(tx, life)
		return
	}

	q := s.open(queue)
	if q.GetLife() != life {
		return
	}

	switch name[0] {
	case timerVisibility:
		q.wakeVisibility(binary.BigEndian.Uint64(rest))
	case timerDelayed:
		q.wakeDelayed(false)
	case timerMoments:
		q.wakeDelayed(true)
	case timerDedup:
		q.wakeDedup()
	case timerIdle:
		q.wakeIdle()
	case timerExpiry:
		q.wakeExpiry(laneID{uint32(rest[0]), string(rest[1:])})
	case timerLatest:
		q.wakeLatest(rest)
	case timerHeld:
		q.wakeHeld(laneID{uint32(rest[0]), string(rest[1:])})
	case timerRate:
		q.wakeRate()
	case timerGroup:
		q.wakeGroup(string(rest[1:]))
	case timerLanes:
		q.wakeLanes(timerLanes, laneID{uint32(rest[0]), string(rest[1:])})
	case timerBackfill:
		q.wakeBackfill(laneID{uint32(rest[0]), string(rest[1:])})
	case timerRecount:
		q.wakeRecount()
	case timerPush:
		q.wakePush()
	case timerOrphans:
		q.wakeOrphans()
	}
	s.save()
}

// wakeIdle deletes a queue that has been idle for idleMS. It does not call q.change, because this check must not count as a
// use of the queue.
func (q *queue) wakeIdle() {
	q.IdleWakeMs = 0
	until := q.GetUsedMs() + idleMS
	switch {
	case !q.idle(): // the queue is in use; q.save sets a new timer when it becomes idle again
	case until <= q.tx.ClockMS():
		q.tx.DeleteRow(stateKey(q.name))
		return
	default:
		q.IdleWakeMs = until
		q.tx.WakeAt(until, q.timer(timerIdle, 0))
	}
	procedure.WriteRow(q.tx, stateKey(q.name), q.QueueState)
}

// wakeExpiry removes expired messages from the front of a lane. An expired message behind an unexpired one is removed
// when it reaches the front.
func (q *queue) wakeExpiry(id laneID) {
	l := q.lane(id)
	q.change()
	if l.GetExpiresMs() > q.tx.ClockMS() { // the timer is obsolete
		return
	}

	l.ExpiresMs = 0
	waited := l.GetStopped() || l.GetHeldUntilMs() != 0
	for looked := 0; l.ready() > 0; looked++ {
		m := q.readMessage(q.messageKey(l.id, l.next()))
		if !q.expired(m) || q.sliceDone(looked) {
			q.watchExpiry(l, m)
			break
		}
		q.expire(m)
		q.shift(l)
		q.letGo(l)          // end any retry delay that this message caused
		if l.GetStopped() { // the expired message had stopped the group
			l.Stopped = false
			q.Stopped--
		}
	}

	if waited && q.servable(l) {
		q.arrived++ // the group's next message becomes available
	}
	q.settle(l)
}

// wakeHeld resumes a group after the retry delay of its first message.
func (q *queue) wakeHeld(id laneID) {
	l := q.lane(id)
	over := l.GetHeldUntilMs() <= q.now(l.GetHeldByCalendar()) || l.GetHeldLatestMs() != 0 && l.GetHeldLatestMs() <= q.tx.ClockMS()
	if l.GetHeldUntilMs() == 0 || !over { // the timer belongs to an earlier delay
		return
	}
	q.change()
	q.letGo(l)
	q.settle(l)
}

// hold blocks a group until the retry delay of its first message ends.
func (q *queue) hold(l *lane, until moment) {
	l.HeldUntilMs, l.HeldByCalendar, l.HeldLatestMs = until.ms, until.calendar, until.latestMS
	if until.latestMS != 0 {
		q.tx.WakeAt(until.latestMS, q.laneTimer(timerHeld, l.id))
	}
	if until.calendar {
		q.tx.WakeOn(until.ms, q.laneTimer(timerHeld, l.id))
	} else {
		q.tx.WakeAt(until.ms, q.laneTimer(timerHeld, l.id))
	}
}

// letGo ends a group's retry delay, if any, and cancels its timers.
func (q *queue) letGo(l *lane) {
	if l.GetHeldUntilMs() == 0 {
		return
	}
	if l.GetHeldByCalendar() {
		q.tx.CancelWakeOn(l.GetHeldUntilMs(), q.laneTimer(timerHeld, l.id))
	} else {
		q.tx.CancelWakeAt(l.GetHeldUntilMs(), q.laneTimer(timerHeld, l.id))
	}
	if l.GetHeldLatestMs() != 0 {
		q.tx.CancelWakeAt(l.GetHeldLatestMs(), q.laneTimer(timerHeld, l.id))
	}
	l.HeldUntilMs, l.HeldByCalendar, l.HeldLatestMs = 0, false, 0
	q.arrived++
}
