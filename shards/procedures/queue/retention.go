package queue

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// Retention is measured on clocks that stop during a pause, so a pause rewrites no message (Q9). The queue's clock is the shard clock
// without the queue's pauses. A lane's clock is the queue's clock without the pauses of its group, so overlapping pauses count once.
// A ready or in-flight message has its deadline on its lane's clock. A delayed message can outlive its lane, so its deadline is
// moved to the queue's clock and back. Without pauses, all these clocks equal the shard clock.

func (q *queue) queueClockMS() uint64 {
	return stoppedAt(q.tx.ClockMS(), q.GetPausedSinceMs(), q.GetPausedMs())
}

func (q *queue) laneClockMS(id laneID) uint64 {
	if !q.GetGroupsWerePaused() {
		return q.queueClockMS()
	}
	return stoppedAt(q.queueClockMS(), q.override(id.group).GetPausedSinceMs(), q.lane(id).GetPausedMs())
}

// stoppedAt reads a clock that is behindMS behind another, and has been stopped since sinceMS on that other clock, unless that is 0.
func stoppedAt(nowMS, sinceMS, behindMS uint64) uint64 {
	if sinceMS != 0 {
		nowMS = min(nowMS, sinceMS)
	}
	return nowMS - min(nowMS, behindMS)
}

// moved converts a deadline between two clocks that show fromMS and toMS at the same time. 0 means never.
func moved(deadlineMS, fromMS, toMS uint64) uint64 {
	if deadlineMS == 0 {
		return 0
	}
	return max(deadlineMS+toMS, fromMS+1) - fromMS
}

func laneOf(m *internalv1.QueueMessage) laneID {
	return laneID{m.GetMessage().GetPriority(), m.GetMessage().GetGroup()}
}

// expired reports whether the retention period of a message that is not delayed has passed.
func (q *queue) expired(m *internalv1.QueueMessage) bool {
	return m.GetKeptUntilMs() != 0 && m.GetKeptUntilMs() <= q.laneClockMS(laneOf(m))
}

// expiryMS returns the shard clock time at which a message that is not delayed expires, if no pause postpones that.
func (q *queue) expiryMS(m *internalv1.QueueMessage) uint64 {
	return moved(m.GetKeptUntilMs(), q.laneClockMS(laneOf(m)), q.tx.ClockMS())
}

// startRetention starts the retention period of a message that becomes available at the given moment.
func (q *queue) startRetention(m *internalv1.QueueMessage, when moment) {
	m.KeptUntilMs, m.KeptForMs = 0, 0
	switch kept := ms(q.GetSettings().GetRetention()); {
	case kept == 0:
	case when == moment{}:
		m.KeptUntilMs = q.laneClockMS(laneOf(m)) + kept
	default:
		m.KeptUntilMs = q.queueClockMS() + q.until(when) + kept
		if when.calendar && !predatesWallClockDelays(q.tx) {
			m.KeptForMs = kept
		}
	}
}

// keepForRetry adjusts the deadline of an unexpired message whose redelivery is delayed. The delay counts toward retention, unless
// it is a snooze, or begins during the group's pause, whose end a delayed message would miss.
func (q *queue) keepForRetry(m *internalv1.QueueMessage, why redelivery) {
	id := laneOf(m)
	switch {
	case m.GetKeptUntilMs() == 0:
	case q.GetSettings().GetFifo(): // the message waits in its lane
		if why.snoozes {
			m.KeptUntilMs += why.delayMS
			q.lane(id).Mixed = true
		}
	case why.snoozes || q.groupPaused(id.group):
		m.KeptForMs = m.GetKeptUntilMs() - q.laneClockMS(id)
		m.KeptUntilMs = q.queueClockMS() + why.delayMS + m.GetKeptForMs()
	default:
		m.KeptUntilMs = moved(m.GetKeptUntilMs(), q.laneClockMS(id), q.queueClockMS())
	}
}

// keepAfterDelay moves the deadline of a message that has become due to its lane's clock.
func (q *queue) keepAfterDelay(m *internalv1.QueueMessage, dueMS uint64) {
	if m.GetKeptUntilMs() == 0 {
		return
	}
	id, now := laneOf(m), q.queueClockMS()
	switch full := now + m.GetKeptForMs(); {
	case m.GetKeptForMs() == 0: // the period has run during the delay, but not since the group was paused
		now = stoppedAt(now, q.override(id.group).GetPausedSinceMs(), 0)
	case q.pausedFor(id.group):
		m.KeptUntilMs = full
	default:
		// The period starts at the due time on the wall clock. If that clock was set back, the period ends later than was calculated.
		late := min(max(q.tx.TimeMS(), dueMS)-dueMS, full)
		m.KeptUntilMs = max(m.GetKeptUntilMs(), full-late)
		if q.GetPausedMs() > 0 { // the calculation assumed that the queue's clock would run during the delay
			m.KeptUntilMs = min(m.GetKeptUntilMs(), full)
		}
	}
	m.KeptUntilMs, m.KeptForMs = moved(m.GetKeptUntilMs(), now, q.laneClockMS(id)), 0
}

// watchExpiry sets a lane's retention timer, which has just fired, for its first message. During a pause, the timer would fire again
// and again, so it is left to the end of the pause.
func (q *queue) watchExpiry(l *lane, first *internalv1.QueueMessage) {
	switch {
	case first.GetKeptUntilMs() == 0:
		l.ExpiresMs = 0
	case q.pausedFor(l.id.group) && !q.expired(first):
		l.ExpirySuspended, q.ExpirySuspended = true, q.paused()
	default:
		l.ExpiresMs = q.notBeforeNow(q.expiryMS(first))
		q.tx.WakeAt(l.GetExpiresMs(), q.laneTimer(timerExpiry, l.id))
	}
}

func (q *queue) resumeExpiry(l *lane) {
	if l.GetExpirySuspended() {
		l.ExpirySuspended = false
		q.expireAt(l, q.tx.ClockMS())
	}
}

// restartQueueClock ends the queue's pause.
func (q *queue) restartQueueClock() {
	q.PausedMs, q.PausedSinceMs = q.tx.ClockMS()-q.queueClockMS(), 0
	if q.GetExpirySuspended() {
		q.ExpirySuspended = false
		q.relist()
	}
}

// restartLaneClocks must be called just before a group's pause ends.
func (q *queue) restartLaneClocks(group string) {
	for _, l := range q.lanesOf(group) {
		l.PausedMs = q.queueClockMS() - q.laneClockMS(l.id)
		q.resumeExpiry(l)
	}
}
