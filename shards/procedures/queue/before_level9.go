package queue

import (
	"github.com/flotillakv/flotilla/shards/procedure"
)

// predatesReasons reports whether failure reasons are not stored, and a nack cannot dead-letter a message.
func predatesReasons(tx procedure.Tx) bool { return tx.Level() < 9 }

// predatesUniqueKeys reports whether unique keys are ignored.
func predatesUniqueKeys(tx procedure.Tx) bool { return tx.Level() < 9 }

// predatesVersions reports whether queue versions, notes, large messages, runs and first delivery times are ignored.
func predatesVersions(tx procedure.Tx) bool { return tx.Level() < 9 }

// predatesInFlightFix reports whether a message that has expired when its consumer's lease ends stays counted as in flight. See
// before_level9_recount.go.
func predatesInFlightFix(tx procedure.Tx) bool { return tx.Level() < 9 }

// predatesLimits reports whether the delivery limits in a queue's settings are neither validated nor enforced.
func predatesLimits(tx procedure.Tx) bool { return tx.Level() < 9 }

// predatesEmptyRemoval reports whether a purge sets no timer to delete rows, because the queue is empty.
func (q *queue) predatesEmptyRemoval() bool {
	return q.tx.Level() < 9 && q.messages() == 0 && len(q.GetRings()) == 0 && q.GetDedupFirst() == ""
}

// predatesWallClockDelays reports whether delays use the shard clock instead of the wall clock, so that an outage makes them
// longer.
func predatesWallClockDelays(tx procedure.Tx) bool { return tx.Level() < 9 }

// releaseShardClockDelays releases the messages of a FIFO queue that were delayed on the shard clock. They are older than the
// messages on the wall clock, so they must go first. It reports whether none is left.
func (q *queue) releaseShardClockDelays() (done bool) {
	before := q.tx.ClockMS() + q.orderedDelayMS()
	if !q.GetSettings().GetFifo() || !q.delaysUntil(before) {
		return true
	}
	q.tx.CancelWakeAt(q.GetDelayedWakeMs(), q.timer(timerDelayed, 0))
	q.release(false, before)
	return !q.delaysUntil(before)
}

// delaysUntil reports whether any message that is delayed on the shard clock may be due by the given time on that clock.
func (q *queue) delaysUntil(clockMS uint64) bool {
	return q.GetDelayedWakeMs() != 0 && q.GetDelayedWakeMs() <= clockMS
}
