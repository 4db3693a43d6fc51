package queue

import (
	"encoding/binary"
	"math"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// moment is the time at which a message becomes available. It is on the wall clock if calendar is set, and otherwise on the
// shard clock, which pauses during outages. The zero value means immediately.
type moment struct {
	ms       uint64
	calendar bool
	// latestMS is a fallback deadline on the shard clock for a delay that uses the wall clock, or 0 if there is none. It matters
	// if the wall clock was ahead when the delay began and is corrected later. Without the fallback, the correction would
	// lengthen the delay.
	latestMS uint64
}

// latestSlackMS is added to the fallback deadline, so that the wall clock timer fires first unless the clock was changed.
const latestSlackMS = 1000

// after returns the moment at which a delay that starts now ends.
func (q *queue) after(delayMS uint64) moment {
	switch {
	case delayMS == 0:
		return moment{}
	case predatesWallClockDelays(q.tx):
		return moment{ms: q.tx.ClockMS() + delayMS}
	}
	return moment{ms: q.tx.TimeMS() + delayMS, calendar: true, latestMS: q.tx.ClockMS() + delayMS + latestSlackMS}
}

// until returns the milliseconds that remain until a moment.
func (q *queue) until(when moment) uint64 {
	now := q.now(when.calendar)
	return max(when.ms, now) - now
}

func (q *queue) now(calendar bool) uint64 {
	if calendar {
		return q.tx.TimeMS()
	}
	return q.tx.ClockMS()
}

// delay stores a message as delayed until it is due.
func (q *queue) delay(m *internalv1.QueueMessage, when moment) {
	q.change()
	if q.GetSettings().GetFifo() && when.latestMS != 0 { // preserve the order if the wall clock is set back
		when.ms = max(when.ms, q.GetLastMomentMs())
		q.LastMomentMs = when.ms
	}
	if m.LatestMs = when.latestMS; when.latestMS != 0 {
		q.tx.WakeAt(when.latestMS, q.latestTimer(when.ms, m))
	}
	q.writeMessage(q.delayedKey(when, m.GetMessage().GetId()), m, eventPostponed, true)
	q.Delayed++
	if first := q.delayedWake(when.calendar); *first == 0 || when.ms < *first {
		q.wakeForDelayed(when)
	} else if from := q.delayedFrom(when.calendar); when.ms == *first { // the wall clock may have been set back during a release
		*from = min(*from, m.GetMessage().GetId())
	}
}

// delayedWake returns a pointer to the field that holds the time of the next check for due messages. There is one such field for
// the wall clock, which is selected if calendar is true, and one for the shard clock.
func (q *queue) delayedWake(calendar bool) *uint64 {
	if calendar {
		return &q.MomentWakeMs
	}
	return &q.DelayedWakeMs
}

// delayedFrom is like delayedWake, for the message ID at which that check starts.
func (q *queue) delayedFrom(calendar bool) *uint64 {
	if calendar {
		return &q.MomentFromId
	}
	return &q.DelayedFromId
}

// wakeForDelayed schedules the next check for due messages. A time of 0 cancels the check.
func (q *queue) wakeForDelayed(when moment) {
	wake := q.delayedWake(when.calendar)
	sleep, set, name := q.tx.CancelWakeAt, q.tx.WakeAt, q.timer(timerDelayed, 0)
	if when.calendar {
		sleep, set, name = q.tx.CancelWakeOn, q.tx.WakeOn, q.timer(timerMoments, 0)
	}
	if *wake != 0 {
		sleep(*wake, name)
	}
	if *wake != when.ms {
		*q.delayedFrom(when.calendar) = 0
	}
	if *wake = when.ms; when.ms != 0 {
		set(when.ms, name)
	}
}

// wakeDelayed makes the messages that are due available to receivers.
func (q *queue) wakeDelayed(calendar bool) {
	wake := q.delayedWake(calendar)
	if *wake == 0 || *wake > q.now(calendar) { // the timer is obsolete, because the check was rescheduled
		if *wake != 0 && !procedure.PredatesWorkLimits(q.tx) { // or it continues a release, and the wall clock was set back
			q.wakeForDelayed(moment{ms: *wake, calendar: calendar})
		}
		return
	}
	if calendar && !q.releaseShardClockDelays() {
		q.continueRelease(moment{ms: *wake, calendar: true}, q.GetMomentFromId())
		return
	}
	q.release(calendar, q.now(calendar))
}

// release moves a slice of the messages that are due by untilMS into their lanes.
func (q *queue) release(calendar bool, untilMS uint64) {
	wake := q.delayedWake(calendar)
	// Start reading at the earliest due time instead of at the start of the key range. This skips the tombstones that previously
	// released messages have left in the store.
	from := q.delayedKey(moment{ms: *wake, calendar: calendar}, *q.delayedFrom(calendar))
	*wake, *q.delayedFrom(calendar) = 0, 0
	q.change()
	end := q.delayedKey(moment{ms: math.MaxUint64, calendar: calendar}, math.MaxUint64)
	for looked := 0; ; looked++ {
		key, value, ok := q.tx.Next(from, end)
		if !ok {
			return
		}
		due := binary.BigEndian.Uint64(key[len(key)-16:])
		if due > untilMS {
			q.wakeForDelayed(moment{ms: due, calendar: calendar})
			return
		}
		if q.sliceDone(looked) {
			q.continueRelease(moment{ms: due, calendar: calendar}, binary.BigEndian.Uint64(key[len(key)-8:]))
			return
		}
		q.releaseOne(key, due, q.decodeMessage(value))
		from = append(key, 0)
	}
}

// continueRelease sets a timer that continues a release at the message with the given due time and ID. The timer uses the shard
// clock, so that it fires at once even if the wall clock is set back.
func (q *queue) continueRelease(due moment, id uint64) {
	if procedure.PredatesWorkLimits(q.tx) {
		q.wakeForDelayed(due)
		return
	}
	*q.delayedWake(due.calendar), *q.delayedFrom(due.calendar) = due.ms, id
	kind := byte(timerDelayed)
	if due.calendar {
		kind = timerMoments
	}
	q.tx.WakeAt(q.tx.ClockMS(), q.timer(kind, 0))
}

// releaseOne moves the delayed message at key into its lane, or drops it if it has expired.
func (q *queue) releaseOne(key []byte, dueMS uint64, m *internalv1.QueueMessage) {
	q.tx.DeleteRow(key)
	q.Delayed--
	if m.GetLatestMs() != 0 {
		q.tx.CancelWakeAt(m.GetLatestMs(), q.latestTimer(dueMS, m))
		m.LatestMs = 0
	}
	if q.keepAfterDelay(m, dueMS); q.expired(m) {
		q.expire(m)
		return
	}
	q.becomesReady(m)
	q.push(m, m.GetMessage().GetDeliveries() > 0)
}

// latestTimer returns the name of the fallback timer for a message's wall clock delay. See moment.latestMS.
func (q *queue) latestTimer(dueMS uint64, m *internalv1.QueueMessage) []byte {
	name := binary.BigEndian.AppendUint64(procedure.NumberedKey(timerLatest, q.name, q.GetLife(), 16), dueMS)
	return binary.BigEndian.AppendUint64(name, m.GetMessage().GetId())
}

// wakeLatest releases a delayed message whose fallback deadline on the shard clock has passed.
func (q *queue) wakeLatest(about []byte) {
	due := binary.BigEndian.Uint64(about)
	key := q.delayedKey(moment{ms: due, calendar: true}, binary.BigEndian.Uint64(about[8:]))
	// If the message is also due by the wall clock, the release is merely behind. Continuing it keeps the order, and is much
	// cheaper than one timer per message.
	behind := !procedure.PredatesWorkLimits(q.tx) && due <= q.tx.TimeMS() && q.GetMomentWakeMs() != 0 && q.GetMomentWakeMs() <= due
	if behind {
		q.wakeDelayed(true)
	}
	row, ok := q.tx.Row(key)
	if !ok {
		return
	}
	m := q.decodeMessage(row)
	if behind && q.GetSettings().GetFifo() {
		q.tx.WakeAt(m.GetLatestMs(), q.latestTimer(due, m))
		return
	}
	q.change()
	q.releaseOne(key, due, m)
}
