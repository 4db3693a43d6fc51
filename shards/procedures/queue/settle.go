package queue

import (
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/shards/procedures/queue/pushrules"
)

func ack(tx procedure.Tx, req *flotillav1.AckMessagesRequest) (*flotillav1.AckMessagesResponse, error) {
	if err := checkPerReceipt(tx, req, "results", req.GetResults(), "job_result_bytes_max", ResultBytesMax); err != nil {
		return nil, err
	}
	results, err := settleEach(tx, req, true, func(q *queue, i int, given *internalv1.QueueDelivered) {
		q.completeJob(given, valueAt(req.GetResults(), i), "")
		q.ackOrDefer(given)
	})
	return &flotillav1.AckMessagesResponse{Results: results}, err
}

// valueAt returns the result or progress that a request has for a receipt, or nil.
func valueAt(values [][]byte, i int) []byte {
	if i >= len(values) {
		return nil
	}
	return values[i]
}

// ackOrDefer acknowledges a message. Deleting a message loads it, and SDKs batch acknowledgments regardless of size, so the rest
// of an expensive batch is only marked, and deleted by the delivery's timer. That is not done in a transaction, or for a message
// with a unique key or an owner, because the caller's next operation may depend on the deletion.
func (q *queue) ackOrDefer(given *internalv1.QueueDelivered) {
	if procedure.HasSpent(q.tx, batchUnits) && !q.tx.InTransaction() && !given.GetOwned() {
		given.Acked, given.DueMs = true, q.tx.ClockMS()
		return
	}
	q.ack(given)
}

func (q *queue) ack(given *internalv1.QueueDelivered) {
	q.Counts.Acked++
	q.deleteDelivered(given)
}

// deleteDelivered deletes an in-flight message. The caller removes it from its delivery.
func (q *queue) deleteDelivered(given *internalv1.QueueDelivered) {
	key := q.takeBack(given)
	if given.GetOwned() {
		m := q.readMessage(key)
		q.replacementEnded(m)
		q.leave(m)
	}
	q.tx.DeleteRow(key)
	q.endRun(given)
}

func nack(tx procedure.Tx, req *flotillav1.NackMessagesRequest) (*flotillav1.NackMessagesResponse, error) {
	why := redelivery{delayMS: ms(req.GetDelay()), untried: req.GetUntried()}
	why.snoozes = why.untried && why.delayMS > 0 && !predatesSnoozes(tx)
	if !predatesReasons(tx) {
		if err := checkReasons(req); err != nil {
			return nil, err
		}
		why.reason.text, why.dies = req.GetReason(), req.GetDeadLetter()
		if !procedure.FitsOptionalText(tx, len(why.reason.text)*len(req.GetReceipts())) {
			why.reason = reason{}
		}
		if why.dies && len(req.GetQueue()+lettersSuffix) > nameBytesMax && openQueue(tx, req.GetQueue()).GetSettings().GetDeadLetterQueue() == "" {
			return nil, errNoLetters
		}
	}
	results, err := settleEach(tx, req, true, func(q *queue, _ int, given *internalv1.QueueDelivered) { q.redeliver(given, why) })
	return &flotillav1.NackMessagesResponse{Results: results}, err
}

func extend(tx procedure.Tx, req *flotillav1.ExtendMessagesRequest) (*flotillav1.ExtendMessagesResponse, error) {
	if err := checkPerReceipt(tx, req, "progress", req.GetProgress(), "job_progress_bytes_max", progressBytesMax); err != nil {
		return nil, err
	}
	progressBytes := 0
	results, err := settleEach(tx, req, false, func(q *queue, i int, given *internalv1.QueueDelivered) {
		progress := valueAt(req.GetProgress(), i)
		if progressBytes += len(progress); len(progress) > 0 && procedure.FitsOptionalText(tx, progressBytes) {
			q.jobProgressed(given.GetJob(), progress)
		}
		if given.GetPlace() < leftPlaces { // an after_lease message has no visibility timeout
			given.DueMs = q.tx.ClockMS() + q.visibilityMS(req.GetVisibility())
		}
	})
	return &flotillav1.ExtendMessagesResponse{Results: results}, err
}

// settleEach calls the given function for the message of each receipt. If the parameter over is true, as for an ack or a nack,
// settleEach also removes each message from its delivery. An invalid receipt gets an error in its own result.
func settleEach(
	tx procedure.Tx, req receipted, over bool, do func(q *queue, index int, given *internalv1.QueueDelivered),
) ([]*flotillav1.ReceiptResult, error) {
	s := &session{tx: tx}
	q, receipts := s.open(req.GetQueue()), req.GetReceipts()
	nacking, _ := req.(*flotillav1.NackMessagesRequest)
	var deliveries []*delivery
	results := make([]*flotillav1.ReceiptResult, len(receipts))
	for i, receipt := range receipts {
		results[i] = &flotillav1.ReceiptResult{}
		d, at, err := q.find(&deliveries, receipt)
		if err == nil && nacking.GetUnlessRetried() && d.GetRetried() {
			err = ErrReceiptStale
		}
		if err != nil {
			if results[i].Error, err = elementError(tx, "receipts", i, err); err != nil {
				return nil, err
			}
			continue
		}
		q.change()
		given := d.GetMessages()[at]
		do(q, i, given)
		if over && !given.GetAcked() {
			d.Messages = slices.Delete(d.Messages, at, at+1)
		}
	}
	for _, d := range deliveries {
		q.goOn(d)
	}
	s.save()
	return results, nil
}

// find returns the delivery that a receipt belongs to, and the index of the message within it. It uses the given slice as a
// cache of the deliveries that were already read. If the message is no longer in flight, find returns ErrReceiptStale.
func (q *queue) find(deliveries *[]*delivery, receipt string) (d *delivery, at int, err error) {
	q.rows.Charge(receiptUnits)
	number, named, ok := ofReceipt(receipt)
	if !ok {
		return nil, 0, errNoReceipt
	}
	i := slices.IndexFunc(*deliveries, func(d *delivery) bool { return d.number == number })
	if i < 0 {
		if d = q.delivery(number); d == nil || q.orphaned(d) {
			return nil, 0, ErrReceiptStale
		}
		i = len(*deliveries)
		*deliveries = append(*deliveries, d)
	}
	d = (*deliveries)[i]
	at = slices.IndexFunc(d.GetMessages(), func(m *internalv1.QueueDelivered) bool {
		return m.GetNumber() == named.GetNumber() && m.GetCheck() == named.GetCheck()
	})
	if at < 0 || d.GetMessages()[at].GetAcked() {
		return nil, 0, ErrReceiptStale
	}
	return d, at, nil
}

// delivery reads a delivery by number. It returns nil if there is none.
func (q *queue) delivery(number uint64) *delivery {
	if row, ok := q.rows.Row(q.deliveryKey(number)); ok {
		return q.decodeDelivery(number, row)
	}
	return nil
}

// receipted returns a delivery, and those of its messages whose receipts are valid. The caller must not store the delivery.
func (q *queue) receipted(number uint64) (*delivery, []*internalv1.QueueDelivered) {
	d := q.delivery(number)
	if d == nil || q.orphaned(d) {
		return nil, nil
	}
	return d, slices.DeleteFunc(d.GetMessages(), (*internalv1.QueueDelivered).GetAcked)
}

// goOn stores a delivery after some of its messages were settled or extended. It deletes the delivery if no messages remain.
func (q *queue) goOn(d *delivery) {
	if len(d.GetMessages()) == 0 {
		q.tx.CancelWakeAt(d.GetWakeMs(), q.timer(timerVisibility, d.number))
		q.end(d)
		return
	}
	first := d.firstDueMS()
	// The timer is moved only if a message is now due earlier. If all messages are due later, the timer fires too early and is
	// then set again.
	if first < d.GetWakeMs() {
		q.tx.CancelWakeAt(d.GetWakeMs(), q.timer(timerVisibility, d.number))
		d.WakeMs = first
		q.tx.WakeAt(first, q.timer(timerVisibility, d.number))
	}
	procedure.WriteRow(q.tx, q.deliveryKey(d.number), d.QueueDelivery)
}

// end deletes the row of a delivery that has no messages left, and detaches the delivery from its lease.
func (q *queue) end(d *delivery) {
	if d.GetLease() != 0 {
		q.tx.DetachFromLease(d.GetLease(), q.timer(0, d.number)[1:])
	}
	q.tx.DeleteRow(q.deliveryKey(d.number))
}

// takeBack updates the counts for a message that its consumer no longer holds, and returns the key of the message's row.
func (q *queue) takeBack(given *internalv1.QueueDelivered) []byte {
	if given.GetPlace() >= leftPlaces {
		q.Delayed--
		return q.messageKey(laneID{given.GetPriority(), given.GetGroup()}, given.GetPlace())
	}
	l := q.laneToChange(laneID{given.GetPriority(), given.GetGroup()})
	l.InFlight--
	l.dropTurn(given)
	q.endRequest(given)
	q.InFlight--
	q.recountMoved(l.id, given.GetPlace(), -1)
	if q.GetSettings().GetFifo() && l.ready() > 0 {
		q.arrived++ // the group's next message becomes available
	}
	q.settle(l)
	return q.messageKey(l.id, given.GetPlace())
}

// A redelivery describes why and how a delivered message returns to the queue.
type redelivery struct {
	delayMS uint64
	// untried is true if the consumer did not try to process the message. Such a delivery does not count toward deliveries_max.
	untried bool
	// snoozes is true if the consumer postpones the message. That is neither an attempt nor a failure, and does not use up retention.
	snoozes bool
	// spared is true if the delivery counts, but must not be the message's last, because it may never have started.
	spared bool
	// dies is true if the message goes straight to the dead-letter queue.
	dies bool
	// request is the push request that failed, if any.
	request *pushrules.Result
	// yields is true if the message goes behind the other messages in its lane. It has no effect in a FIFO queue. Only
	// before_level11.go sets it.
	yields bool
	// throttled is true if a push request got the HTTP status 429, 502, 503 or 504. Only before_level11.go sets it.
	throttled bool
	reason    reason
}

// redeliver returns a message to the queue, optionally after a delay. A message that has used up its deliveries
// is dead-lettered instead.
func (q *queue) redeliver(given *internalv1.QueueDelivered, why redelivery) {
	q.requeue(given, why)
	q.endRun(given)
}

func (q *queue) requeue(given *internalv1.QueueDelivered, why redelivery) {
	key := q.takeBack(given)
	m := q.readMessage(key)
	q.tx.DeleteRow(key)
	if !predatesSQSRules(q.tx) {
		m.Spent = false // a message that had used up its deliveries can be delivered again if deliveries_max was changed
	}

	overtaken := q.replacementEnded(m)
	q.jobReturned(given.GetJob(), why)
	date(m.GetMessage(), given)
	if given.GetInRun() && given.GetPlace() < backPlaces {
		m.Turn = given.GetPlace() + 1
	}
	left := given.GetPlace() >= leftPlaces
	if left && !why.dies { // an after_lease message now enters the queue
		q.add(m, q.after(max(why.delayMS, q.orderedDelayMS())))
		return
	}

	if !left {
		q.Counts.Returned++
	}
	if !predatesReasons(q.tx) && (!why.untried || why.reason != (reason{})) {
		q.setReason(m.GetMessage(), why.reason)
	}

	if why.dies {
		if !left {
			m.Message.Deliveries++
		}
		if !q.outdated(m, overtaken) {
			q.bury(m)
		}
		return
	}

	if q.expired(m) {
		q.expire(m)
		return
	}

	if q.superseded(m, overtaken) {
		return
	}

	settings := q.GetSettings()
	if !why.untried && q.countFailure(m, given.GetPushed(), why) && !why.spared {
		switch {
		case settings.GetFifo() && settings.GetStops():
			q.stop(m)
		case given.GetInRun(), given.GetSqsRules():
			m.Spent = true
			q.push(m, true)
		default:
			q.bury(m)
		}
		return
	}

	q.claim(m)
	if why.delayMS > 0 {
		q.keepForRetry(m, why)
	}
	if why.delayMS > 0 && !settings.GetFifo() {
		q.delay(m, q.after(why.delayMS))
		return
	}

	if why.delayMS > 0 { // in a FIFO queue, the retry delay holds back the message's whole group
		q.hold(q.lane(laneID{given.GetPriority(), given.GetGroup()}), q.after(why.delayMS))
	}
	q.push(m, !why.yields || settings.GetFifo())
}

// exhausted reports whether a message has used up its deliveries.
func (q *queue) exhausted(m *internalv1.QueueMessage) bool {
	most := q.GetSettings().GetDeliveriesMax()
	return most > 0 && m.GetMessage().GetDeliveries() >= most+m.GetExcused()
}

// wakeVisibility returns a delivery's messages to the queue if their visibility timeout or their time limit has expired.
func (q *queue) wakeVisibility(number uint64) {
	d := q.delivery(number)
	if d == nil || q.orphaned(d) {
		return
	}
	q.change()
	all := d.Messages
	d.Messages = nil
	for i, given := range all {
		switch {
		case d.dueMS(given) > q.tx.ClockMS(), i > len(d.GetMessages()) && procedure.SliceDone(q.tx):
			d.Messages = append(d.Messages, given)
		case given.GetAcked():
			q.ack(given)
		case given.GetWithheld():
			q.redeliver(given, redelivery{untried: true})
		case d.outOfTime(given):
			q.redeliver(given, redelivery{reason: reason{cause: causeAttemptTimedOut}})
		case given.GetAbandoned():
			q.redeliver(given, redelivery{untried: true})
		default:
			q.redeliver(given, redelivery{reason: reason{cause: causeTimedOut}, spared: given.GetPrefetched()})
		}
	}

	if len(d.GetMessages()) == 0 {
		q.end(d)
		return
	}
	// An unfinished delivery keeps its time, so that later deliveries do not overtake it. It needs only a few slices.
	d.WakeMs = d.firstDueMS()
	q.tx.WakeAt(d.GetWakeMs(), q.timer(timerVisibility, number))
	procedure.WriteRow(q.tx, q.deliveryKey(number), d.QueueDelivery)
}
