package queue

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// lettersSuffix is appended to a queue's name to form its default dead-letter queue.
const lettersSuffix = "/dead"

// deadLetterQueue returns the name of the configured dead-letter queue, or the default name if none is configured. The default is
// needed because a consumer can dead-letter a message explicitly, and that message must not be lost or redelivered.
func (q *queue) deadLetterQueue() string {
	return cmp.Or(q.GetSettings().GetDeadLetterQueue(), q.name+lettersSuffix)
}

// bury moves a message to the dead-letter queue. It does so even if the dead-letter queue has reached its size limit.
// A message that a newer one has superseded is canceled instead.
func (q *queue) bury(m *internalv1.QueueMessage) {
	q.change()
	if q.outdated(m, false) {
		return
	}
	q.Counts.Dead++
	to := q.others.open(q.deadLetterQueue())
	if m.GetSpent() && q.GetSettings().GetFifo() && to.version() == 0 {
		// The dead-letter queue does not exist, because it was deleted or never created. Create it as a FIFO queue, like its
		// source.
		to.Settings = &flotillav1.QueueSettings{Fifo: true}
	}
	if !predatesReasons(q.tx) {
		m.Message.DeadDeliveries = m.GetMessage().GetDeliveries()
		if m.GetMessage().GetReason() == "" && m.GetMessage().GetCause() == noCause {
			q.setReason(m.GetMessage(), reason{cause: causeNacked})
		}
	}
	q.leave(m)
	m.Message.DeadFrom = q.name
	to.adopt(m)
}

// adopt adds a message from another queue, and resets its delivery state.
func (q *queue) adopt(m *internalv1.QueueMessage) {
	m.Message.Deliveries, m.Message.FirstDeliveredAt, m.Turn, m.Spent = 0, nil, 0, false
	m.Excused, m.ThrottledAt, m.Retries = 0, 0, nil
	if q.GetSettings().GetFifo() {
		m.Message.Priority = 0
	}
	q.claim(m)
	q.add(m, q.after(q.orderedDelayMS()))
}

// stop blocks a message group because its first message has used up its deliveries. That message stays at the front of the group.
func (q *queue) stop(m *internalv1.QueueMessage) {
	l := q.lane(laneID{group: m.GetMessage().GetGroup()})
	// The group may already be stopped by another message. That is possible if several of the group's messages were delivered
	// together before the queue's stops setting was enabled, and more than one of them has used up its deliveries.
	if !l.GetStopped() {
		l.Stopped = true
		q.Stopped++
	}
	q.claim(m)
	q.push(m, true)
}

func resume(tx procedure.Tx, req *flotillav1.ResumeGroupRequest) (*flotillav1.ResumeGroupResponse, error) {
	s := &session{tx: tx}
	q := s.open(req.GetQueue())
	l := q.lane(laneID{group: req.GetGroup()})
	if !l.GetStopped() {
		return &flotillav1.ResumeGroupResponse{}, nil
	}

	if req.GetSkip() && q.GetSettings().GetDeadLetterQueue() == "" {
		return nil, &mvcc.InvalidError{Field: "skip", Message: "requires the queue to have a dead_letter_queue, which receives the skipped message"}
	}
	l.Stopped = false
	q.Stopped--
	m := q.shift(l)
	if m.GetTakenOut() {
		q.arrived++
	} else if req.GetSkip() {
		q.arrived++ // the group's next message becomes available
		q.bury(m)
	} else {
		m.Message.Deliveries, m.Spent, m.Excused, m.ThrottledAt, m.Retries = 0, false, 0, 0, nil
		q.push(m, true)
	}

	q.settle(l)
	s.save()
	return &flotillav1.ResumeGroupResponse{Resumed: true}, nil
}

func redrive(tx procedure.Tx, req *flotillav1.RedriveMessagesRequest) (*flotillav1.RedriveMessagesResponse, error) {
	if req.GetSource() != "" && !predatesRedriveBySource(tx) {
		return redriveSource(tx, req)
	}
	s := &session{tx: tx}
	dead := s.open(req.GetQueue())
	response := &flotillav1.RedriveMessagesResponse{}
	limit, bytes, left, gone := cmp.Or(int(req.GetLimit()), batchMax), 0, 0, 0
	for int(response.GetMoved())+left+gone < limit && bytes < answerBytesMax {
		l := dead.frontIgnoringLimits()
		if l == nil || int(response.GetMoved())+left+gone > 0 && procedure.HasSpent(tx, batchUnits) {
			break
		}
		m := dead.readMessage(dead.messageKey(l.id, l.next()))
		if m.GetTakenOut() {
			gone++
			dead.shift(l)
			dead.settle(l)
			continue
		}
		name := cmp.Or(req.GetTo(), m.GetMessage().GetDeadFrom())
		if name == "" || name == req.GetQueue() {
			// The message has no other queue to return to, for example because it was sent directly to this queue. Move it to the
			// back of its lane.
			left++
			dead.turnBack(l, m)
			continue
		}
		to := s.open(name)
		if err := to.checkRedriveTarget(req); err != nil {
			if response.GetMoved() == 0 {
				return nil, err
			}
			break
		}
		dead.shift(l)
		dead.served(l)
		dead.sendBack(m, to)
		response.Moved++
		bytes += proto.Size(m)
	}

	if response.GetMoved() == 0 && left > 0 {
		return nil, &mvcc.InvalidError{Field: "to", Message: "must be set, because some messages have no source queue"}
	}
	response.More = len(dead.GetRings())+len(dead.GetWithheldRings()) > 0
	s.save()
	return response, nil
}

// checkRedriveTarget returns an error if a redrive cannot add a message to the queue.
func (q *queue) checkRedriveTarget(req *flotillav1.RedriveMessagesRequest) error {
	err := q.checkNotFull()
	if req.GetExisting() && q.version() == 0 && !predatesVersions(q.tx) {
		return errNoTarget
	}
	return err
}

// sendBack moves a dead-lettered message from q to another queue. The caller must already have removed the message from q.
func (q *queue) sendBack(m *internalv1.QueueMessage, to *queue) {
	q.releaseUniqueKey(m)
	m.Message.DeadFrom, m.Message.Reason, m.Message.Cause, m.Message.DeadDeliveries = "", "", noCause, 0
	if !to.outdated(m, false) {
		to.adopt(m)
	}
}

// turnBack moves the first message of a lane to the end of that lane.
func (q *queue) turnBack(l *lane, m *internalv1.QueueMessage) {
	q.shift(l)
	q.push(m, false)
	q.served(l)
}
