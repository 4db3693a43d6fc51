package queue

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// While a message holds a unique key, other messages with that key are treated as duplicates. The key's row stores the ID of the
// message that holds it. A dead letter releases its key, but the key stays recorded in the message. When a dead letter is
// redriven, or a message returns to the queue after releasing its key, the message takes the key again if the key is free.

// holder returns the ID of the message that holds a unique key, or 0 if the key is free.
func (q *queue) holder(key string) uint64 {
	if q.GetLife() == 0 {
		return 0
	}
	return procedure.ReadRow[internalv1.QueueDedup](q.rows, q.uniqueKey(key)).GetMessageId()
}

// claim gives a message its unique key, if it has one and the key is free.
func (q *queue) claim(m *internalv1.QueueMessage) {
	if m.GetUniqueKey() != "" && m.GetMessage().GetDeadFrom() == "" && q.holder(m.GetUniqueKey()) == 0 {
		q.change()
		procedure.WriteRow(q.tx, q.uniqueKey(m.GetUniqueKey()), &internalv1.QueueDedup{MessageId: m.GetMessage().GetId()})
	}
}

// releaseUniqueKey releases a message's unique key, if the message holds it.
func (q *queue) releaseUniqueKey(m *internalv1.QueueMessage) {
	q.deadReplacementLeft(m)
	if m.GetUniqueKey() != "" && m.GetMessage().GetDeadFrom() == "" && q.holder(m.GetUniqueKey()) == m.GetMessage().GetId() {
		q.tx.DeleteRow(q.uniqueKey(m.GetUniqueKey()))
	}
}

// holderStored records the location of a message that holds a unique key, so that a later send can replace it.
func (q *queue) holderStored(key []byte, m *internalv1.QueueMessage) {
	if id := m.GetMessage().GetId(); m.GetUniqueKey() != "" && !predatesJobs(q.tx) && q.holder(m.GetUniqueKey()) == id {
		procedure.WriteRow(q.tx, q.uniqueKey(m.GetUniqueKey()), &internalv1.QueueDedup{MessageId: id, Location: q.locationOf(key)})
	}
}
