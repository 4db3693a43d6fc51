package queue

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// A message that was sent with replace must not stay in a dead-letter queue once a newer message has its unique key, because a
// redrive would then process the outdated body last.

// outdated is like superseded, for a message that is about to be dead-lettered or redriven.
func (q *queue) outdated(m *internalv1.QueueMessage, overtaken bool) bool {
	if predatesCanceledDeadLetters(q.tx) || !isReplacement(m) {
		return false
	}
	q.change()
	return q.superseded(m, overtaken)
}

// isDeadReplacement reports whether a message was sent with replace, and is a dead letter whose location is recorded.
func (q *queue) isDeadReplacement(m *internalv1.QueueMessage) bool {
	return m.GetFirstSentMs() != 0 && m.GetMessage().GetDeadFrom() != "" && !predatesCanceledDeadLetters(q.tx)
}

// deadReplacementStored records the location of a dead letter, so that a later send can cancel it. The row belongs to the
// dead-letter queue, so a purge of that queue deletes it.
func (q *queue) deadReplacementStored(key []byte, m *internalv1.QueueMessage) {
	if q.isDeadReplacement(m) {
		at := &internalv1.QueueDedup{MessageId: m.GetMessage().GetId(), Location: q.locationOf(key)}
		procedure.WriteRow(q.tx, q.buriedKey(m.GetMessage().GetDeadFrom(), m.GetUniqueKey()), at)
	}
}

// deadReplacementLeft deletes the row of deadReplacementStored.
func (q *queue) deadReplacementLeft(m *internalv1.QueueMessage) {
	if !q.isDeadReplacement(m) {
		return
	}
	key := q.buriedKey(m.GetMessage().GetDeadFrom(), m.GetUniqueKey())
	if procedure.ReadRow[internalv1.QueueDedup](q.rows, key).GetMessageId() == m.GetMessage().GetId() {
		q.tx.DeleteRow(key)
	}
}

// cancelDeadReplacement cancels the dead letter that a new message supersedes, unless a consumer of the dead-letter queue holds it.
func (q *queue) cancelDeadReplacement(newer *internalv1.QueueMessage) {
	if predatesCanceledDeadLetters(q.tx) {
		return
	}
	dead := q.others.open(q.deadLetterQueue())
	if dead.GetLife() == 0 {
		return
	}
	at := procedure.ReadRow[internalv1.QueueDedup](dead.rows, dead.buriedKey(q.name, newer.GetUniqueKey()))
	if s := dead.spotOf(at.GetLocation(), at.GetMessageId()); s != nil && !dead.underWay(s) {
		dead.takeOut(s)
		dead.deadReplacementLeft(s.QueueMessage)
		dead.replaced(s.QueueMessage, newer.GetMessage().GetId())
	}
}
