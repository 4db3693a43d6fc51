package queue

import (
	"encoding/binary"

	"github.com/flotillakv/flotilla/shards/procedure"
)

// What a queue is woken for. A timer's name is this byte, the queue's name and life, and what it
// is about; of a life that is over nobody hears. What hangs on leases is named alike, without the
// first byte.
const (
	timerVisibility = iota + 1 // about a delivery
	timerDelayed
	timerDedup
	timerIdle
	timerRemoval
	timerExpiry // about a lane
	timerHeld   // about a lane
	timerMoments
	timerLatest // about a message
	timerRate
	timerGroup // about the group of a lane
	timerLanes // about a lane
	timerRecount
	timerPush
)

// timer is the name of a timer about a delivery, or about nothing else than the queue.
func (q *queue) timer(kind byte, delivery uint64) []byte {
	return binary.BigEndian.AppendUint64(procedure.NumberedKey(kind, q.name, q.GetLife(), 8), delivery)
}

// laneTimer is that of a timer about a lane.
func (q *queue) laneTimer(kind byte, id laneID) []byte {
	return append(append(procedure.NumberedKey(kind, q.name, q.GetLife(), 1+len(id.group)), byte(id.priority)), id.group...)
}

func wake(tx procedure.Tx, name []byte) {
	queue, life, rest := procedure.SplitNumbered(name[1:])
	if name[0] == timerRemoval {
		remove(tx, queue, life)
		return
	}
	s := &session{tx: tx}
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
		q.wakeLanes(laneID{uint32(rest[0]), string(rest[1:])})
	case timerRecount:
		q.wakeRecount()
	case timerPush:
		q.wakePush()
	}
	s.save()
}

// wakeIdle forgets a queue that nobody has used for long. To look at it is no use of it, so it does not count as changed.
func (q *queue) wakeIdle() {
	q.IdleWakeMs = 0
	until := q.GetUsedMs() + idleMS
	switch {
	case !q.idle(): // it is looked at again once it is
	case until <= q.tx.ClockMS():
		q.tx.DeleteRow(stateKey(q.name))
		return
	default:
		q.IdleWakeMs = until
		q.tx.WakeAt(until, q.timer(timerIdle, 0))
	}
	procedure.WriteRow(q.tx, stateKey(q.name), q.QueueState)
}

// wakeExpiry removes the first messages of a lane if they have been there for too long. One behind
// a message that is kept for longer goes when its turn comes.
func (q *queue) wakeExpiry(id laneID) {
	l := q.lane(id)
	q.change()
	if l.GetExpiresMs() > q.tx.ClockMS() { // it is the timer of one that is gone
		return
	}
	l.ExpiresMs = 0
	waited := l.GetStopped() || l.GetHeldUntilMs() != 0
	for looked := 0; l.ready() > 0; looked++ {
		m := q.readMessage(q.messageKey(l.id, l.next()))
		if !expired(m, q.tx.ClockMS()) || looked == wakesMax {
			if l.ExpiresMs = m.GetKeptUntilMs(); l.GetExpiresMs() != 0 {
				q.tx.WakeAt(l.GetExpiresMs(), q.laneTimer(timerExpiry, id))
			}
			break
		}
		q.expire(m)
		q.shift(l)
		q.letGo(l)          // it was held by this one
		if l.GetStopped() { // or stopped
			l.Stopped = false
			q.Stopped--
		}
	}
	if waited && q.servable(l) {
		q.arrived++ // the next one of the group
	}
	q.settle(l)
}

// wakeHeld has a group served again whose first message was to wait.
func (q *queue) wakeHeld(id laneID) {
	l := q.lane(id)
	over := l.GetHeldUntilMs() <= q.now(l.GetHeldByCalendar()) || l.GetHeldLatestMs() != 0 && l.GetHeldLatestMs() <= q.tx.ClockMS()
	if l.GetHeldUntilMs() == 0 || !over { // it is the timer of another hold
		return
	}
	q.change()
	q.letGo(l)
	q.settle(l)
}

// hold has a group wait for its first message until a moment.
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

// letGo ends that a group waits for its first message.
func (q *queue) letGo(l *lane) {
	if l.GetHeldUntilMs() == 0 {
		return
	}
	if l.GetHeldByCalendar() {
		q.tx.LetSleepOn(l.GetHeldUntilMs(), q.laneTimer(timerHeld, l.id))
	} else {
		q.tx.LetSleep(l.GetHeldUntilMs(), q.laneTimer(timerHeld, l.id))
	}
	if l.GetHeldLatestMs() != 0 {
		q.tx.LetSleep(l.GetHeldLatestMs(), q.laneTimer(timerHeld, l.id))
	}
	l.HeldUntilMs, l.HeldByCalendar, l.HeldLatestMs = 0, false, 0
	q.arrived++
}
