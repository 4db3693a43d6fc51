package queue

import (
	"encoding/binary"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/work"
)

// A lease can end with more messages than one commit may rewrite. The deliveries that do not fit become orphans: an empty row marks
// each of them, which invalidates its receipts without reading it. One timer per queue then returns their messages in the order of
// delivery. Until then, the messages count as in flight, so nothing overtakes them in a FIFO group.

// leaseEnded returns the messages of a delivery to the queue, because the lease under which they were received has ended.
func leaseEnded(tx procedure.Tx, attachment []byte) {
	name, life, rest := procedure.SplitNumbered(attachment)
	number := binary.BigEndian.Uint64(rest)
	if procedure.HasSpent(tx, procedure.InlineUnits) {
		generation(tx, name, life).orphan(number)
		return
	}

	s := &session{tx: tx}
	q := s.open(name)
	if q.GetLife() != life {
		if !procedure.PredatesWorkLimits(q.tx) { // keep the purge from detaching the delivery from a new lease with the same ID
			generation(tx, name, life).orphan(number)
		}
		return
	}
	d := q.delivery(number)
	if d == nil {
		return
	}
	if !predatesInFlightFix(tx) {
		// Mark the queue as changed here, because returning a message that has expired does not do so. The queue would then not
		// be saved, and the message would count as in flight forever.
		q.change()
	}
	if !q.returnDelivery(d, procedure.InlineUnits) {
		q.orphan(number)
	}
	s.save()
}

// waitsForLease reports whether an attached delivery is that of an after_lease message.
func waitsForLease(rows procedure.Reader, attachment []byte) bool {
	name, life, rest := procedure.SplitNumbered(attachment)
	q := &queue{rows: rows, name: name, QueueState: &internalv1.QueueState{Life: life}}
	d := q.delivery(binary.BigEndian.Uint64(rest))
	return d != nil && len(d.GetMessages()) > 0 && d.GetMessages()[0].GetPlace() >= leftPlaces
}

// leaseChanged records the lease that an after_lease message now waits for.
func leaseChanged(tx procedure.Tx, attachment []byte, lease int64) {
	name, life, rest := procedure.SplitNumbered(attachment)
	q := generation(tx, name, life)
	d := q.delivery(binary.BigEndian.Uint64(rest))
	d.Lease = lease
	procedure.WriteRow(tx, q.deliveryKey(d.number), d.QueueDelivery)
}

// generation returns a view of a queue that can only address the rows and timers of one generation.
func generation(tx procedure.Tx, name string, life uint64) *queue {
	return &queue{rows: tx, tx: tx, name: name, QueueState: &internalv1.QueueState{Life: life}}
}

// returnDelivery returns the messages of a delivery whose lease has ended, until the transaction has spent the given units. It
// reports whether it has returned them all.
func (q *queue) returnDelivery(d *delivery, units int) bool {
	for i, given := range d.GetMessages() {
		switch {
		case i > 0 && procedure.HasSpent(q.tx, units):
			d.Messages = d.GetMessages()[i:]
			procedure.WriteRow(q.tx, q.deliveryKey(d.number), d.QueueDelivery)
			return false
		case given.GetAcked():
			q.ack(given)
		case given.GetWithheld():
			q.redeliver(given, redelivery{untried: true})
		default:
			q.redeliver(given, redelivery{reason: reason{cause: causeLeaseEnded}, spared: given.GetPrefetched()})
		}
	}
	q.tx.CancelWakeAt(d.GetWakeMs(), q.timer(timerVisibility, d.number))
	q.tx.DeleteRow(q.deliveryKey(d.number))
	return true
}

func (q *queue) orphan(number uint64) {
	q.tx.AddRow(q.orphanKey(number), nil)
	if first, ok := q.firstOrphan(); !ok || number < first {
		q.returnOrphansFrom(number)
	}
}

// firstOrphan returns the lowest number of an orphaned delivery, or false if there is none.
func (q *queue) firstOrphan() (uint64, bool) {
	row, ok := q.rows.Row(q.firstOrphanKey())
	if !ok {
		return 0, false
	}
	return binary.BigEndian.Uint64(row), true
}

func (q *queue) returnOrphansFrom(number uint64) {
	q.tx.SetRow(q.firstOrphanKey(), binary.BigEndian.AppendUint64(nil, number))
	q.tx.WakeAt(q.tx.ClockMS(), q.timer(timerOrphans, 0))
}

// orphaned reports whether a delivery's lease has ended.
func (q *queue) orphaned(d *delivery) bool {
	// The first lookup is the same for every delivery, so it is usually cached.
	return d.GetLease() != 0 && q.rows.HasRow(q.firstOrphanKey()) && q.rows.HasRow(q.orphanKey(d.number))
}

// wakeOrphans returns the next slice of the messages of orphaned deliveries.
func (q *queue) wakeOrphans() {
	number, ok := q.firstOrphan()
	if !ok {
		return
	}
	q.change()
	for {
		if d := q.delivery(number); d != nil && !q.returnDelivery(d, work.SliceUnits) {
			break
		}
		q.tx.DeleteRow(q.orphanKey(number))
		key, _, ok := q.tx.Next(q.orphanKey(number+1), q.key(orphanRows+1, 0))
		if !ok {
			q.tx.DeleteRow(q.firstOrphanKey())
			return
		}
		if number = binary.BigEndian.Uint64(key[len(key)-8:]); procedure.SliceDone(q.tx) {
			break
		}
	}
	q.returnOrphansFrom(number)
}
