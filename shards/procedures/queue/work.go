package queue

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/work"
)

// These amounts take about one unit of work to decode or encode. See procedure.Reader.Charge.
const (
	attributesPerUnit = 3
	ringsPerUnit      = 4
)

// These are charged for each element of a batch, in addition to its rows. They keep the largest transaction below a second.
const (
	sendUnits    = 8
	receiptUnits = 8
	// labelUnits is for each group, deduplication ID or unique key of a new message, whose lookup usually misses the caches.
	labelUnits = 8
)

// batchUnits is the work after which an acknowledgment or a redrive stops reading messages.
const batchUnits = work.EntryUnits

// sliceDone reports whether a timer that has processed the given number of items must leave the rest to another timer. The first
// item is always processed.
func (q *queue) sliceDone(items int) bool {
	if procedure.PredatesWorkLimits(q.tx) {
		return items == oldItemsMax
	}
	return items > 0 && procedure.SliceDone(q.tx)
}

// receiveDone is like sliceDone, for a receive of up to limit messages. It bounds the expired and dead messages that are skipped.
func (q *queue) receiveDone(items, limit int) bool {
	if procedure.PredatesWorkLimits(q.tx) {
		return q.oldReceiveDone(items, limit)
	}
	return items > 0 && procedure.HasSpent(q.tx, procedure.InlineUnits)
}

// notBeforeNow returns the time for a timer that may already be due. Timers fire in time order, so unfinished work that kept its
// original time would hold up the namespace's other timers.
func (q *queue) notBeforeNow(clockMS uint64) uint64 {
	if procedure.PredatesWorkLimits(q.tx) {
		return clockMS
	}
	return max(clockMS, q.tx.ClockMS())
}

func (q *queue) decodeMessage(row []byte) *internalv1.QueueMessage {
	m := procedure.DecodeRow[internalv1.QueueMessage](row)
	q.rows.Charge(len(m.GetMessage().GetAttributes()) / attributesPerUnit)
	return m
}

func (q *queue) chargeSend(m *flotillav1.NewMessage) {
	units := sendUnits
	for _, label := range [...]string{m.GetGroup(), m.GetDedupId(), m.GetUniqueKey()} {
		if label != "" {
			units += labelUnits
		}
	}
	q.rows.Charge(units)
}

// writeMessage stores a message. If vacant is true, no row has that key, which saves a lookup. Unless the request has just sent the
// message, it counts as rewritten. event says whether consumers can receive it there.
func (q *queue) writeMessage(key []byte, m *internalv1.QueueMessage, event jobEvent, vacant bool) {
	q.rows.Charge(len(m.GetMessage().GetAttributes()) / attributesPerUnit)
	if !q.sending {
		q.tx.Rewrote(contentBytes(m.GetMessage()))
	}
	if vacant {
		q.addRow(key, m)
	} else {
		procedure.WriteRow(q.tx, key, m)
	}
	q.jobStored(key, m, event)
	q.holderStored(key, m)
	q.deadReplacementStored(key, m)
}

func (q *queue) decodeDelivery(number uint64, row []byte) *delivery {
	d := &delivery{number, procedure.DecodeRow[internalv1.QueueDelivery](row)}
	q.rows.Charge(len(d.GetMessages()))
	return d
}
