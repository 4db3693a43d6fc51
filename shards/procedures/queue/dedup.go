package queue

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// The rows of a queue's deduplication IDs form a linked list in arrival order, so that the oldest can be deleted first. If an ID
// is reused after its window has passed but before its row is deleted, the row keeps its position in the list. When it
// reaches the front, it moves to the end, so that it does not hold up the IDs behind it.

func (q *queue) readDedup(id string) *internalv1.QueueDedup {
	return procedure.ReadRow[internalv1.QueueDedup](q.rows, q.dedupKey(id))
}

// before returns the ID of the earlier message that was sent with this deduplication ID. It returns 0 if no such message was sent
// within the deduplication window.
func (q *queue) before(id string) uint64 {
	if q.GetLife() == 0 {
		return 0
	}
	if d := q.readDedup(id); d.GetUntilMs() > q.tx.ClockMS() {
		return d.GetMessageId()
	}
	return 0
}

// reserveDedupID records a message's deduplication ID, and starts its deduplication window.
func (q *queue) reserveDedupID(id string, message uint64) {
	known := q.readDedup(id)
	d := procedure.OrNew(known)
	d.MessageId, d.UntilMs = message, q.tx.ClockMS()+q.dedupWindowMS()
	d.Reused = known != nil && !procedure.PredatesWorkLimits(q.tx)
	procedure.WriteRow(q.tx, q.dedupKey(id), d)
	if known != nil {
		return
	}
	if q.GetDedupFirst() == "" {
		q.DedupFirst, q.DedupLast = id, id
		q.tx.WakeAt(d.GetUntilMs(), q.timer(timerDedup, 0))
		return
	}
	q.appendDedup(id)
}

// appendDedup links an ID to the end of the list, which must not be empty.
func (q *queue) appendDedup(id string) {
	last := q.GetDedupLast()
	q.DedupLast = id
	before := procedure.OrNew(q.readDedup(last))
	before.Behind = id
	procedure.WriteRow(q.tx, q.dedupKey(last), before)
}

// wakeDedup deletes expired deduplication IDs.
func (q *queue) wakeDedup() {
	q.change()
	for looked := 0; q.GetDedupFirst() != ""; looked++ {
		id := q.GetDedupFirst()
		d := q.readDedup(id)
		live := d.GetUntilMs() > q.tx.ClockMS()
		switch {
		case live && d.GetReused() && d.GetBehind() != "":
			q.DedupFirst, d.Behind, d.Reused = d.GetBehind(), "", false
			procedure.WriteRow(q.tx, q.dedupKey(id), d)
			q.appendDedup(id)
			if procedure.SliceDone(q.tx) {
				q.tx.WakeAt(q.tx.ClockMS(), q.timer(timerDedup, 0))
				return
			}
		case live, q.sliceDone(looked):
			q.tx.WakeAt(q.notBeforeNow(d.GetUntilMs()), q.timer(timerDedup, 0))
			return
		default:
			q.tx.DeleteRow(q.dedupKey(id))
			q.DedupFirst = d.GetBehind()
		}
	}
	q.DedupLast = ""
}
