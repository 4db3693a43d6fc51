package queue

import (
	"google.golang.org/protobuf/types/known/timestamppb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

func send(tx procedure.Tx, req *flotillav1.SendMessagesRequest) (*flotillav1.SendMessagesResponse, error) {
	s := &session{tx: tx}
	q := s.open(req.GetQueue())
	if err := q.checkAnyVersion(req.GetIfVersion()); err != nil {
		return nil, err
	}
	q.sending = true
	q.large = req.GetLarge() && !predatesVersions(tx)
	response := &flotillav1.SendMessagesResponse{Results: make([]*flotillav1.SendResult, len(req.GetMessages()))}
	for i, m := range req.GetMessages() {
		result, err := q.send(m, nil)
		if err != nil {
			told, err := elementError(tx, "messages", i, err)
			if err != nil {
				return nil, err
			}
			result = &flotillav1.SendResult{Error: told}
		}
		response.Results[i] = result
	}
	s.save()
	return response, nil
}

// Send sends a message on behalf of another procedure. The optional owner consists of a procedure ID followed by a timer name.
// If it is given, that timer fires when the message is removed or dead-lettered.
func Send(tx procedure.Tx, name string, m *flotillav1.NewMessage, owner []byte) (id uint64, err error) {
	s := &session{tx: tx}
	q := s.open(name)
	q.trusted = true
	result, err := q.send(m, owner)
	if err != nil {
		return 0, err
	}
	s.save()
	return result.GetId(), nil
}

// CheckMessage rejects a message that no queue would accept.
func CheckMessage(name string, m *flotillav1.NewMessage) error {
	if err := checkName("queue", name); err != nil {
		return err
	}
	_, err := (&queue{QueueState: &internalv1.QueueState{}}).checkNew(m)
	return err
}

// send adds a message to the queue. If it returns an error, nothing was changed.
func (q *queue) send(m *flotillav1.NewMessage, owner []byte) (*flotillav1.SendResult, error) {
	q.chargeSend(m)
	when, err := q.checkNew(m)
	if err != nil {
		return nil, err
	}
	replaces := !predatesJobs(q.tx) && asksToReplace(m)
	if replaces {
		if err := q.checkReplace(m); err != nil {
			return nil, err
		}
	}
	original, err := q.originalOf(m, replaces)
	if err != nil {
		return nil, err
	}
	if original != 0 {
		return q.duplicateOf(original, m, q.tx), nil
	}

	var replaced *spot
	if replaces {
		replaced = q.replaceable(m.GetUniqueKey())
	}
	if err := q.checkCapacity(replaced); err != nil {
		return nil, err
	}
	q.change()
	told := &flotillav1.Message{
		Id: q.tx.NextToken(), Body: m.GetBody(), Attributes: m.GetAttributes(), Priority: m.GetPriority(), Group: m.GetGroup(),
		SentAt: &timestamppb.Timestamp{Seconds: int64(q.tx.TimeMS() / 1000), Nanos: int32(q.tx.TimeMS() % 1000 * 1e6)},
	}

	told.ScheduleUnverified = !q.trusted && m.GetAttributes()["flotilla-schedule"] != "" && !predatesPushRules(q.tx)
	message := &internalv1.QueueMessage{Message: told, Owner: owner}
	if !predatesUniqueKeys(q.tx) {
		message.UniqueKey, message.UniqueUntil = m.GetUniqueKey(), m.GetUniqueUntil()
	}

	q.unsavedJob = q.newJob(m, told)
	result := &flotillav1.SendResult{Id: told.GetId(), Handle: q.unsavedJob.handle()}
	if lease := m.GetAfterLease(); lease != 0 {
		if result.Receipt, err = q.leaveBehind(message, lease); err != nil {
			return nil, err
		}
	}

	if m.GetDedupId() != "" {
		q.reserveDedupID(m.GetDedupId(), told.GetId())
	}
	if replaces {
		q.replace(replaced, message, m, when)
		return result, nil
	}
	q.claim(message)
	if m.GetAfterLease() == 0 {
		q.add(message, when)
	}
	return result, nil
}

// originalOf returns the ID of the message of which a new message is a duplicate, or 0.
func (q *queue) originalOf(m *flotillav1.NewMessage, replaces bool) (uint64, error) {
	if id := m.GetDedupId(); id != "" {
		if first := q.before(id); first != 0 {
			return first, nil
		}
	}
	if id := m.GetFormerDedupId(); id != "" && !predatesSQSRules(q.tx) {
		if err := checkDedupID(id); err != nil {
			return 0, err
		}
		if first := q.before(id); first != 0 {
			return first, nil
		}
	}
	if predatesUniqueKeys(q.tx) || m.GetUniqueKey() == "" && m.GetUniqueUntil() == 0 {
		return 0, nil
	}
	if err := checkUnique(m); err != nil || replaces {
		return 0, err
	}
	return q.holder(m.GetUniqueKey()), nil
}

// leftPlaces is the first position in the range that a lane reserves for after_lease messages, which wait for a lease to end.
// Until the lease ends, the sender holds a receipt for such a message, as if the sender had received it.
const leftPlaces = 3 << 62

// leaveBehindMS is how long an after_lease message stays hidden if its lease never ends: 100 years.
const leaveBehindMS = 100 * 365 * 24 * 3600 * 1000

// leaveBehind stores an after_lease message, which stays hidden until the given lease ends. If it returns an error, nothing was
// changed.
func (q *queue) leaveBehind(m *internalv1.QueueMessage, lease int64) (receipt string, err error) {
	id := laneID{m.GetMessage().GetPriority(), m.GetMessage().GetGroup()}
	d := &delivery{q.tx.NextToken(), &internalv1.QueueDelivery{Lease: lease, WakeMs: q.tx.ClockMS() + leaveBehindMS}}
	d.Messages = []*internalv1.QueueDelivered{{
		Check: checkOf(m.GetMessage()), Priority: id.priority, Group: id.group, Place: leftPlaces | m.GetMessage().GetId(), DueMs: d.GetWakeMs(),
		Owned: len(m.GetOwner()) > 0 || m.GetUniqueKey() != "", Job: jobID(m),
	}}
	if err := q.begin(d); err != nil {
		return "", err
	}
	q.Delayed++
	if q.unsavedJob != nil {
		q.unsavedJob.Delivery = d.number
	}
	q.writeMessage(q.messageKey(id, d.GetMessages()[0].GetPlace()), m, eventPostponed, true)
	return receiptOf(d.number, d.GetMessages()[0]), nil
}

// add adds a new message that becomes available at the given moment. Its retention period starts then.
func (q *queue) add(m *internalv1.QueueMessage, when moment) {
	q.change()
	q.Counts.Sent++
	q.put(m, when)
}

// put is like add, but does not count the message as sent.
func (q *queue) put(m *internalv1.QueueMessage, when moment) {
	q.startRetention(m, when)
	if when != (moment{}) {
		q.delay(m, when)
	} else {
		q.push(m, m.GetMessage().GetDeliveries() > 0)
	}
}

// leave cleans up after a message has left the queue. It releases the message's unique key, and notifies the procedure that
// sent the message, if any.
func (q *queue) leave(m *internalv1.QueueMessage) {
	q.releaseUniqueKey(m)
	q.notifyOwner(m)
}

// notifyOwner tells the procedure that sent a message, such as a schedule, that the message was removed. It does so by firing the
// timer that the procedure passed to Send.
func (q *queue) notifyOwner(m *internalv1.QueueMessage) {
	if owner := m.GetOwner(); len(owner) > 0 {
		q.tx.Of(owner[0]).WakeAt(q.tx.ClockMS(), owner[1:])
		m.Owner = nil
	}
}

// checkNotFull fails if the queue is full.
func (q *queue) checkNotFull() error {
	for _, bound := range []uint64{q.GetSettings().GetMessagesMax(), q.tx.MessagesMax()} {
		if bound > 0 && q.messages() >= bound {
			return &tenancy.QuotaError{Limit: "messages_max", Value: bound, RetryAfter: fullFor}
		}
	}
	return nil
}
