package queue

import (
	"encoding/binary"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// Untracked messages are not indexed by ID, because an index would add cost to every message. Instead, before the
// gateway proposes a request that changes one message, it runs a read that searches the queue for that message. The gateway
// stores the message's location in the request's found_at field. If the message has moved by the time the request is applied, the
// request fails with a retryable error.

// cameBackMax limits how many rows of each kind a search reads if the request narrows the search with flotillav1.CameBack.
const cameBackMax = 10_000

// numbered is implemented by the requests that refer to one message by its ID.
type numbered interface {
	named
	GetId() uint64
	GetFoundAt() []byte
}

// find searches for a message by ID. It returns the message and its location in the format that spotOf parses, or nil.
func find(rows procedure.Rows, q *queue, id uint64, back *flotillav1.CameBack) ([]byte, *internalv1.QueueMessage) {
	if q.GetHasJobs() {
		if j := q.findJob(id); j != nil {
			if s := q.spotOf(j.GetLocation(), id); s != nil {
				return j.GetLocation(), s.QueueMessage
			}
			return nil, nil
		}
	}
	kinds := []byte{momentRows, delayedRows, messageRows}
	if back != nil {
		kinds = []byte{messageRows, momentRows, delayedRows}
	}
	for _, kind := range kinds {
		all, start, end := q.key(kind, 0), q.key(kind, 0), q.key(kind+1, 0)
		if kind == messageRows && back != nil {
			lane := laneID{back.GetPriority(), back.GetGroup()}
			start, end = q.messageKey(lane, backPlaces), q.messageKey(lane, leftPlaces)
		}
		looked := 0
		for key, value := range rows.Visit(start, end) {
			if looked++; back != nil && looked > cameBackMax {
				break
			}
			if kind == messageRows && idOf(value) != id || kind != messageRows && binary.BigEndian.Uint64(key[len(key)-8:]) != id {
				continue
			}
			if m := procedure.DecodeRow[internalv1.QueueMessage](value); !m.GetTakenOut() {
				return append([]byte{kind}, key[len(all):]...), m
			}
		}
	}
	return nil, nil
}

// idOf returns the message ID in an encoded row. It decodes no other fields, because a search reads many rows.
func idOf(row []byte) uint64 {
	number, kind, n := protowire.ConsumeTag(row)
	if n < 0 || number != 1 || kind != protowire.BytesType {
		return 0
	}
	message, _ := protowire.ConsumeBytes(row[n:])
	number, kind, n = protowire.ConsumeTag(message)
	if n < 0 || number != 1 || kind != protowire.VarintType {
		return 0
	}
	id, _ := protowire.ConsumeVarint(message[n:])
	return id
}

// A spot is a message with its location in the queue.
type spot struct {
	key []byte
	*internalv1.QueueMessage
	// delayed is true if the message is delayed, in which case due says until when. Otherwise, lane and place give the
	// message's position.
	delayed bool
	due     moment
	lane    laneID
	place   uint64
}

// spotOf reads the message at a location that the function find returned. It returns nil if the message is no longer there.
func (q *queue) spotOf(found []byte, id uint64) *spot {
	s := &spot{}
	switch {
	case len(found) == 17 && (found[0] == momentRows || found[0] == delayedRows):
		s.delayed, s.due = true, moment{ms: binary.BigEndian.Uint64(found[1:]), calendar: found[0] == momentRows}
		s.key = q.delayedKey(s.due, id)
	case len(found) >= 11 && found[0] == messageRows:
		s.lane, s.place = laneAndPlace(found)
		s.key = q.messageKey(s.lane, s.place)
	default:
		return nil
	}
	s.QueueMessage = procedure.ReadRow[internalv1.QueueMessage](q.rows, s.key)
	if s.GetMessage().GetId() != id || s.GetTakenOut() {
		return nil
	}
	return s
}

// laneAndPlace parses the location of a message that is in a lane.
func laneAndPlace(location []byte) (laneID, uint64) {
	return laneID{uint32(location[1]), string(location[2 : len(location)-9])}, binary.BigEndian.Uint64(location[len(location)-8:])
}

// underWay reports whether the message is in flight.
func (q *queue) underWay(s *spot) bool {
	if s.delayed {
		return false
	}
	l := q.lane(s.lane)
	switch {
	case s.place >= leftPlaces:
		return true
	case s.place >= backPlaces:
		return s.place&^backPlaces < l.GetBackFirst()
	}
	return s.place < l.GetFirst()
}

func getMessage(rows procedure.Rows, req *flotillav1.GetMessageRequest) (*flotillav1.GetMessageResponse, error) {
	q := openQueue(rows, req.GetQueue())
	found, m := find(rows, q, req.GetId(), req.GetCameBack())
	if m == nil {
		return &flotillav1.GetMessageResponse{}, nil
	}
	s := q.spotOf(found, req.GetId())
	response := &flotillav1.GetMessageResponse{Message: m.GetMessage(), State: flotillav1.MessageState_MESSAGE_STATE_READY, FoundAt: found}
	response.Message.Deliveries++ // report the count that a consumer would see
	switch {
	case s.delayed:
		response.State = flotillav1.MessageState_MESSAGE_STATE_DELAYED
		if s.due.calendar {
			response.DueAt = timestamppb.New(time.UnixMilli(int64(s.due.ms)))
		}
	case q.underWay(s):
		response.State = flotillav1.MessageState_MESSAGE_STATE_IN_FLIGHT
	}
	return response, nil
}

// searching extends the declaration of an operation on a single message, so that the gateway looks up the message before it
// proposes the request. The given function must store the message's location in the request. It is first called with nil, to
// clear any location that the client supplied.
func searching[R numbered](d procedure.Declaration[R], setLocation func(req R, found []byte)) procedure.Declaration[R] {
	d.Fill = func(req R, _ procedure.Filling) error {
		setLocation(req, nil)
		return nil
	}
	d.Ask = func(req R) proto.Message {
		question := &flotillav1.GetMessageRequest{Queue: req.GetQueue(), Id: req.GetId()}
		if narrow, ok := any(req).(interface{ GetCameBack() *flotillav1.CameBack }); ok {
			question.CameBack = narrow.GetCameBack()
		}
		return question
	}
	d.Preflight = func(req R, answer proto.Message) error {
		seen, _ := answer.(*flotillav1.GetMessageResponse)
		setLocation(req, seen.GetFoundAt())
		return nil
	}
	return d
}

// pick returns the message that a request wants to change. It fails if the message is missing, has moved or is in flight.
func (q *queue) pick(req numbered) (*spot, error) {
	location := req.GetFoundAt()
	if j := q.heldJob(req.GetId()); j != nil {
		location = j.GetLocation()
	}
	if len(location) == 0 {
		return nil, ErrMessageNotFound
	}
	s := q.spotOf(location, req.GetId())
	switch {
	case s == nil:
		return nil, errMessageMoved
	case q.underWay(s):
		return nil, ErrMessageInFlight
	}
	return s, nil
}

// takeOut removes a delayed or waiting message from the queue.
func (q *queue) takeOut(s *spot) {
	q.change()
	if s.delayed {
		q.tx.DeleteRow(s.key)
		q.Delayed--
		if s.GetLatestMs() != 0 {
			q.tx.CancelWakeAt(s.GetLatestMs(), q.latestTimer(s.due.ms, s.QueueMessage))
			s.LatestMs = 0
		}
		return
	}

	l := q.laneToChange(s.lane)
	if s.place != l.next() && l.dropLast(s.place) {
		q.tx.DeleteRow(s.key)
		q.Ready--
		q.settle(l)
		return
	}

	// A lane's positions must have no gaps, so the message is replaced by a placeholder. The placeholder is marked as already
	// expired, which makes receives skip it like any other expired message.
	told := s.GetMessage()
	procedure.WriteRow(q.tx, s.key, &internalv1.QueueMessage{
		Message:     &flotillav1.Message{Id: told.GetId(), Priority: told.GetPriority(), Group: told.GetGroup()},
		KeptUntilMs: max(q.laneClockMS(l.id), 1), TakenOut: true,
	})
	q.Ready--
	l.TakenOut++
	l.Mixed = true
	if s.place == l.next() {
		l.HeadSentMs = nil
		q.expireAt(l, q.tx.ClockMS())
	}
	q.settle(l)
}

func cancel(tx procedure.Tx, req *flotillav1.CancelMessageRequest) (*flotillav1.CancelMessageResponse, error) {
	s := &session{tx: tx}
	q := s.open(req.GetQueue())
	j := q.heldJob(req.GetId())
	if j != nil && j.GetDelivery() != 0 && req.GetRunning() {
		q.cancelRunning(j)
	} else {
		found, err := q.pick(req)
		if err != nil {
			return nil, err
		}
		q.takeOut(found)
		q.leave(found.QueueMessage)
	}
	switch {
	case j == nil:
	case req.GetCameBack() != nil && j.GetAttempts() > 0: // an SQS consumer deletes the message after its visibility timeout
		q.endJob(j.id, jobEnd{event: eventAcked})
	default:
		q.endJob(j.id, jobEnd{event: eventCanceled})
	}
	q.Counts.Canceled++
	s.save()
	return &flotillav1.CancelMessageResponse{}, nil
}

func reschedule(tx procedure.Tx, req *flotillav1.RescheduleMessageRequest) (*flotillav1.RescheduleMessageResponse, error) {
	s := &session{tx: tx}
	q := s.open(req.GetQueue())
	found, err := q.pick(req)
	if err != nil {
		return nil, err
	}

	when := q.after(ms(req.GetDelay()))
	if req.GetAt() != nil {
		if when, err = q.on(req.GetAt()); err != nil {
			return nil, err
		}
	}

	response := &flotillav1.RescheduleMessageResponse{}
	now := when == moment{}
	switch {
	case !found.delayed && now && found.GetMessage().GetTracked() && req.GetCameBack() == nil && q.lane(found.lane).GetStopped():
		return nil, errGroupStopped
	case !found.delayed && now: // the message is already available, unless its group is waiting for a retry delay to end
		if l := q.lane(found.lane); found.place == l.next() && l.GetHeldUntilMs() != 0 {
			q.change()
			q.letGo(l)
			q.settle(l)
			s.save()
		}
		return response, nil
	case q.GetSettings().GetFifo():
		return nil, errKeepsOrder
	}

	q.takeOut(found)
	q.put(found.QueueMessage, when)
	s.save()
	return response, nil
}

func redriveOne(tx procedure.Tx, req *flotillav1.RedriveMessageRequest) (*flotillav1.RedriveMessageResponse, error) {
	s := &session{tx: tx}
	dead := s.open(req.GetQueue())
	found, err := dead.pick(req)
	if err != nil {
		return nil, err
	}
	name := req.GetTo()
	if name == "" {
		name = found.GetMessage().GetDeadFrom()
	}
	if name == "" || name == req.GetQueue() {
		return nil, errFromNowhere
	}
	to := s.open(name)
	if err := to.checkNotFull(); err != nil {
		return nil, err
	}
	dead.takeOut(found)
	dead.sendBack(found.QueueMessage, to)
	s.save()
	return &flotillav1.RedriveMessageResponse{}, nil
}
