package queue

import (
	"cmp"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

func asksToReplace(m *flotillav1.NewMessage) bool { return m.GetReplace() || m.GetMaxWait() != nil }

// checkReplace validates a message that asks to replace another. Its errors are stored (see elementError).
func (q *queue) checkReplace(m *flotillav1.NewMessage) error {
	return cmp.Or(
		procedure.Require(m.GetReplace(), "max_wait", "requires replace"),
		procedure.Require(m.GetUniqueKey() != "", "replace", "requires a unique_key"),
		procedure.Require(m.GetUniqueUntil() == flotillav1.UniqueUntil_UNIQUE_UNTIL_BEGUN, "unique_until",
			"must be begun with replace, so that a message sent while the job runs is not dropped"),
		procedure.Require(m.GetAfterLease() == 0, "replace", "cannot be combined with after_lease"),
		procedure.Require(m.GetMaxWait() == nil || !q.GetSettings().GetFifo(), "max_wait", "is not available for FIFO queues"),
		procedure.CheckDuration("max_wait", m.GetMaxWait(), 0, delayMax),
	)
}

// replaceable returns the waiting message that holds a unique key, or nil.
func (q *queue) replaceable(key string) *spot {
	holder := procedure.ReadRow[internalv1.QueueDedup](q.rows, q.uniqueKey(key))
	if s := q.spotOf(holder.GetLocation(), holder.GetMessageId()); s != nil && !q.underWay(s) {
		return s
	}
	return nil
}

// checkCapacity fails if the queue cannot take a message in place of the replaced one, which may be nil. Replacing an available
// message can leave a placeholder until its lane is served, so a lane's placeholders have the same limit as messages.
func (q *queue) checkCapacity(replaced *spot) error {
	if replaced == nil {
		return q.checkNotFull()
	}
	if limit := q.tx.MessagesMax(); limit > 0 && !replaced.delayed && q.lane(replaced.lane).GetTakenOut() >= limit {
		return &tenancy.QuotaError{Limit: "messages_max", Value: limit, RetryAfter: fullFor}
	}
	return nil
}

// replace adds a message that takes over its unique key, and cancels the old message unless that is nil.
func (q *queue) replace(old *spot, m *internalv1.QueueMessage, sent *flotillav1.NewMessage, when moment) {
	procedure.WriteRow(q.tx, q.uniqueKey(m.GetUniqueKey()), &internalv1.QueueDedup{MessageId: m.GetMessage().GetId()})
	q.cancelDeadReplacement(m)
	var waitedMS uint64
	if m.FirstSentMs = q.tx.TimeMS(); old != nil {
		m.FirstSentMs = cmp.Or(old.GetFirstSentMs(), sentMS(old.QueueMessage))
		waitedMS = q.tx.TimeMS() - min(q.tx.TimeMS(), m.GetFirstSentMs())
		q.replaced(old.QueueMessage, m.GetMessage().GetId())
	}
	if leftMS := max(ms(sent.GetMaxWait()), waitedMS) - waitedMS; sent.GetMaxWait() != nil && leftMS < q.until(when) {
		when = q.after(leftMS)
	}

	switch {
	case old == nil:
		q.add(m, when)
	case when == moment{} && !old.delayed && old.lane == laneID{sent.GetPriority(), sent.GetGroup()} && !q.GetSettings().GetFifo():
		q.overwrite(old, m)
	default:
		q.takeOut(old)
		q.add(m, when)
	}
}

func (q *queue) replaced(old *internalv1.QueueMessage, by uint64) {
	q.Counts.Canceled++
	q.notifyOwner(old)
	q.endJob(jobID(old), jobEnd{event: eventReplaced, replacedBy: by})
}

// isReplacement reports whether a message was sent with replace, and is not a dead letter.
func isReplacement(m *internalv1.QueueMessage) bool {
	return m.GetFirstSentMs() != 0 && m.GetMessage().GetDeadFrom() == ""
}

// replacementStarted records the newest delivered message of a unique key, for as long as that message is in flight. An in-flight
// message that does not find its own ID in this row has therefore been overtaken.
func (q *queue) replacementStarted(m *internalv1.QueueMessage) {
	if id := m.GetMessage().GetId(); id > q.newestStarted(m) {
		procedure.WriteRow(q.tx, q.startedKey(m.GetUniqueKey()), &internalv1.QueueDedup{MessageId: id})
	}
}

func (q *queue) newestStarted(m *internalv1.QueueMessage) uint64 {
	return procedure.ReadRow[internalv1.QueueDedup](q.rows, q.startedKey(m.GetUniqueKey())).GetMessageId()
}

// replacementEnded must be called when a message is no longer in flight. It reports whether a newer message has started meanwhile.
func (q *queue) replacementEnded(m *internalv1.QueueMessage) (overtaken bool) {
	if !isReplacement(m) {
		return false
	}
	if q.newestStarted(m) != m.GetMessage().GetId() {
		return true
	}
	q.tx.DeleteRow(q.startedKey(m.GetUniqueKey()))
	return false
}

// superseded cancels the retry of a message that was sent with replace, if a newer message is waiting or has overtaken it. Otherwise
// the older body could be processed last.
func (q *queue) superseded(m *internalv1.QueueMessage, overtaken bool) bool {
	if !isReplacement(m) {
		return false
	}
	switch newest := max(q.holder(m.GetUniqueKey()), q.newestStarted(m)); {
	case newest > m.GetMessage().GetId():
		q.replaced(m, newest)
	case overtaken: // the newer message has finished, so its ID is unknown
		q.replaced(m, 0)
	default:
		return false
	}
	return true
}

// overwrite gives a message the position of the available message that it replaces. At the end of a backlog, a message that is
// replaced often would never be delivered.
func (q *queue) overwrite(old *spot, m *internalv1.QueueMessage) {
	q.Counts.Sent++
	l := q.laneToChange(old.lane)
	q.startRetention(m, moment{})
	if at := q.expiryMS(m); at != 0 && (l.GetExpiresMs() == 0 || l.GetExpiresMs() > at) {
		q.expireAt(l, at)
	}
	l.Mixed = l.GetMixed() || m.GetKeptUntilMs() != old.GetKeptUntilMs()
	if old.place == l.next() {
		l.HeadSentMs = nil
	}
	q.writeMessage(old.key, m, eventEnqueued, false)
}
