package queue

import (
	"encoding/binary"
	"hash/fnv"
	"strconv"
	"strings"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/proto/wire"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// A delivery is an operation's view of messages that were received together.
type delivery struct {
	number uint64
	*internalv1.QueueDelivery
}

// receiptOf returns the receipt for a message of a delivery.
func receiptOf(delivery uint64, given *internalv1.QueueDelivered) string {
	b := append(strconv.AppendUint(make([]byte, 0, 32), delivery, 36), '-')
	b = append(strconv.AppendUint(b, uint64(given.GetNumber()), 36), '-')
	return string(strconv.AppendUint(b, uint64(given.GetCheck()), 36))
}

// checkOf returns the checksum at the end of a message's receipts. Other namespaces generate the same delivery numbers, so the
// checksum is needed to reject a receipt that was issued elsewhere.
func checkOf(m *flotillav1.Message) uint32 {
	hash := fnv.New32a()
	_, _ = hash.Write(binary.BigEndian.AppendUint64([]byte(m.GetGroup()), m.GetId())) // writing to a hash cannot fail
	_, _ = hash.Write(m.GetBody())
	return hash.Sum32()
}

// ofReceipt parses a receipt. It returns false for any string that receiptOf could not have produced.
func ofReceipt(receipt string) (delivery uint64, given *internalv1.QueueDelivered, ok bool) {
	parts := strings.Split(receipt, "-")
	if len(parts) != 3 {
		return 0, nil, false
	}
	delivery, wrong := strconv.ParseUint(parts[0], 36, 64)
	number, wrongNumber := strconv.ParseUint(parts[1], 36, 32)
	check, wrongCheck := strconv.ParseUint(parts[2], 36, 32)
	given = &internalv1.QueueDelivered{Number: uint32(number), Check: uint32(check)}
	return delivery, given, wrong == nil && wrongNumber == nil && wrongCheck == nil && receipt == receiptOf(delivery, given)
}

func receive(tx procedure.Tx, req *flotillav1.ReceiveMessagesRequest) (*flotillav1.ReceiveMessagesResponse, error) {
	s := &session{tx: tx}
	q := s.open(req.GetQueue())
	if err := q.checkAnyVersion(req.GetIfVersion()); err != nil {
		return nil, err
	}

	if predatesParking(tx) {
		// The field is ignored instead of rejected, because a gateway can learn of the new level after its clients have.
		req.Prefetch = 0
	}
	response := &flotillav1.ReceiveMessagesResponse{MayPrefetch: q.allowsPrefetch()}
	started, limit := startedAtOnce(req), takes(req)
	if !response.GetMayPrefetch() {
		limit = started
	}
	left := q.left()
	if len(q.GetRings()) == 0 || left == 0 || limit == 0 {
		if q.GetInFlight() > 0 && q.needsRecount() {
			// Marking the queue as changed starts the recount (see before_level9_recount.go). A receive must do so because a wrong in-flight
			// count can block all messages, and the queue may get no other requests.
			q.change()
			s.save()
		}
		return response, nil
	}

	d := q.newDelivery(req.GetLease(), q.visibilityMS(req.GetVisibility()))
	limit, bytes := int(min(uint64(limit), left)), 0
	var how manner
	if !predatesVersions(tx) {
		how = manner{runs: req.GetRuns() && q.GetSettings().GetFifo() && !q.GetSettings().GetStops(), dated: req.GetDated()}
		how.sqs = req.GetSqsRules() && !predatesSQSRules(tx)
	}

	how.isolates = response.GetMayPrefetch() && !how.sqs

	var l *lane
	run := 0 // the number of messages from lane l in this delivery
	for looked := 0; len(d.GetMessages()) < limit && bytes < answerBytesMax && !q.receiveDone(looked, limit); looked++ {
		// The later messages of a run would use up their time limit before they start.
		if !how.runs || d.GetAttemptEndMs() != 0 || !q.runsOn(l, run) {
			l, run = q.front(), 0
		}
		if l == nil {
			break
		}
		how.prefetched = len(d.GetMessages()) >= started
		m, last := q.deliver(l, d, how)
		if m != nil {
			run++
			response.Messages = append(response.Messages, m)
			bytes += wire.Size(m)
		}
		if last {
			response.MayPrefetch = false
			break
		}
	}

	if len(d.GetMessages()) > 0 {
		if err := q.begin(d); err != nil {
			return nil, err
		}
	}
	s.save()
	return response, nil
}

// A manner holds the options of a receive. See ReceiveMessagesRequest.
type manner struct{ runs, dated, sqs, prefetched, isolates bool }

// deliver adds the first message of a lane to a delivery. If that message has expired or has used up its deliveries, deliver
// removes it from the lane and returns nil. It also returns nil if the lane's group is at its limit. last is true if the delivery
// must end before or with this message (see prefetch.go).
func (q *queue) deliver(l *lane, d *delivery, how manner) (_ *flotillav1.Message, last bool) {
	if q.leftFor(l) == 0 { // the group's limit was set or reached after the lane was added to its ring
		q.change()
		q.settle(l)
		return nil, false
	}

	place := l.next()
	m := q.readMessage(q.messageKey(l.id, place))
	if q.expired(m) {
		q.expire(m)
		q.shift(l)
		q.settle(l)
		return nil, false
	}

	// A message that has used up its deliveries can stay in its lane for a long time. Check the limit again, because
	// deliveries_max may have been raised or removed in the meantime.
	if m.GetSpent() && (predatesSQSRules(q.tx) || q.exhausted(m)) {
		q.countBuried(m)
		q.bury(q.shift(l))
		q.settle(l)
		return nil, false
	}

	alone := how.isolates && q.lastAttemptAfterCrash(m)
	if how.prefetched && m.GetMessage().GetDeliveries() > 0 || alone && len(d.GetMessages()) > 0 {
		return nil, true
	}

	q.change()
	q.pass(l)
	l.InFlight++
	q.Ready--
	q.InFlight++
	q.Counts.Delivered++
	q.delivered(l)
	q.recountMoved(l.id, place, 1)
	given := &internalv1.QueueDelivered{
		Number: uint32(len(d.GetMessages())), Priority: l.id.priority, Group: l.id.group, Place: place, DueMs: d.GetWakeMs(),
		Owned: len(m.GetOwner()) > 0 || m.GetUniqueUntil() == flotillav1.UniqueUntil_UNIQUE_UNTIL_DONE, Check: checkOf(m.GetMessage()),
		InRun: how.runs, SqsRules: how.sqs, Job: jobID(m), Prefetched: how.prefetched,
	}
	q.jobDelivered(given.GetJob(), d.number)

	if how.runs && how.sqs || len(l.GetTurns()) > 0 {
		l.addTurn(given, m)
	}
	if how.dated && m.GetMessage().GetFirstDeliveredAt() == nil {
		given.DatedMs = q.tx.TimeMS()
	}

	if m.GetUniqueUntil() == flotillav1.UniqueUntil_UNIQUE_UNTIL_BEGUN {
		q.releaseUniqueKey(m)
	}
	if isReplacement(m) {
		given.Owned = true // its acknowledgment must read the unique key
		q.replacementStarted(m)
	}
	d.Messages = append(d.Messages, given)
	q.served(l)
	return d.deliveredMessage(m, given, q.tx.ClockMS()), alone
}

// deliveredMessage returns a message as its receiver sees it, with the receipt, the time limit and the delivery count.
func (d *delivery) deliveredMessage(m *internalv1.QueueMessage, given *internalv1.QueueDelivered, clockMS uint64) *flotillav1.Message {
	told := m.GetMessage()
	told.Receipt, told.AttemptTimeout = receiptOf(d.number, given), d.timeLeft(clockMS)
	told.Deliveries++
	date(told, given)
	return told
}

// date sets a message's first delivery time, if this is its first delivery and the receiver asked for that time.
func date(m *flotillav1.Message, given *internalv1.QueueDelivered) {
	if given.GetDatedMs() != 0 {
		m.FirstDeliveredAt = procedure.Time(given.GetDatedMs())
	}
}

// begin stores a new delivery, sets its visibility timer and attaches it to its lease, if any.
func (q *queue) begin(d *delivery) error {
	if d.GetLease() != 0 {
		if err := q.tx.AttachToLease(d.GetLease(), q.timer(0, d.number)[1:]); err != nil {
			return err
		}
	}
	d.WakeMs = d.firstDueMS()
	q.tx.WakeAt(d.GetWakeMs(), q.timer(timerVisibility, d.number))
	q.addRow(q.deliveryKey(d.number), d.QueueDelivery) // the number is new, so no row needs to be looked up
	return nil
}

// kept returns the part of a receive response that is stored for retries. A single receipt is enough, because it identifies the
// whole delivery. If no message was received, nothing has changed, so kept returns nil and a retry runs the receive again.
func kept(answer *flotillav1.ReceiveMessagesResponse) *flotillav1.ReceiveMessagesResponse {
	if len(answer.GetMessages()) == 0 {
		return nil
	}
	return &flotillav1.ReceiveMessagesResponse{Messages: []*flotillav1.Message{{Receipt: answer.GetMessages()[0].GetReceipt()}}}
}

// recall rebuilds the response for a retried receive from the stored receipt. The response contains only those messages of the
// delivery that are still in flight, and are not paused.
func recall(tx procedure.Tx, req *flotillav1.ReceiveMessagesRequest, kept *flotillav1.ReceiveMessagesResponse) (*flotillav1.ReceiveMessagesResponse, error) {
	response := &flotillav1.ReceiveMessagesResponse{}
	q := openQueue(tx, req.GetQueue())
	number, _, _ := ofReceipt(kept.GetMessages()[0].GetReceipt())
	d, receipted := q.receipted(number)
	for _, given := range receipted {
		if q.pausedFor(given.GetGroup()) {
			continue
		}
		m := q.readMessage(q.messageKey(laneID{given.GetPriority(), given.GetGroup()}, given.GetPlace()))
		response.Messages = append(response.Messages, d.deliveredMessage(m, given, tx.ClockMS()))
	}
	if response.Over = len(response.GetMessages()) == 0; len(receipted) > 0 && !predatesParking(tx) {
		d = q.delivery(number)
		d.Retried = d.GetRetried() || !response.GetOver() // see undoReceive
		q.markWithheld(d)
		procedure.WriteRow(tx, q.deliveryKey(number), d.QueueDelivery)
	}
	return response, nil
}

// await implements the blocking read on which receivers wait. Its response is ready as soon as a message can be received.
func await(rows procedure.Rows, req *flotillav1.AwaitMessagesRequest) (answer *flotillav1.AwaitMessagesResponse, ready bool, err error) {
	q := openQueue(rows, req.GetQueue())
	ready = len(q.GetRings()) > 0 && !q.atLimit()
	return &flotillav1.AwaitMessagesResponse{Ready: ready}, ready, nil
}
