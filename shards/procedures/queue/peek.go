package queue

import (
	"cmp"
	"encoding/binary"
	"iter"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

func peek(rows procedure.Rows, req *flotillav1.PeekMessagesRequest) (*flotillav1.PeekMessagesResponse, error) {
	q := openQueue(rows, req.GetQueue())
	limit, skip := cmp.Or(int(req.GetLimit()), 10), int(req.GetSkip())
	messages := q.readyMessages(skip, limit)
	if req.GetDelayed() {
		messages = q.delayedMessages(rows, skip)
	}
	response, size := &flotillav1.PeekMessagesResponse{}, 0
	for m := range messages {
		body := m.GetBody()
		size += len(body)
		if most := int(req.GetBodyBytesMax()); most > 0 {
			response.BodySizes = append(response.BodySizes, uint32(len(body)))
			m.Body = body[:min(len(body), most)]
		}
		m.Deliveries++
		response.Messages = append(response.Messages, m)
		if len(response.GetMessages()) == limit || size >= answerBytesMax {
			break
		}
	}
	return response, nil
}

// readyMessages yields the messages that are available to receivers, or would be without pauses and limits, one lane after
// another. It advances the lanes only in memory, so the stored queue does not change.
func (q *queue) readyMessages(skip, limit int) iter.Seq[*flotillav1.Message] {
	return func(yield func(*flotillav1.Message) bool) {
		for l := range q.availableLanes(skip + limit) {
			for l.ready() > 0 {
				place := l.next()
				l.pass()
				if skip > 0 && l.GetTakenOut() == 0 {
					skip-- // the lane has no placeholders, so the row need not be read
					continue
				}
				switch m := q.readMessage(q.messageKey(l.id, place)); {
				case m.GetTakenOut():
					l.TakenOut--
				case skip > 0:
					skip--
				case !yield(m.GetMessage()):
					return
				}
			}
		}
	}
}

// delayedMessages yields the delayed messages that have a due time on the wall clock, earliest first. It omits messages that were
// delayed before feature level 9, because they have no such time.
func (q *queue) delayedMessages(rows procedure.Rows, skip int) iter.Seq[*flotillav1.Message] {
	return func(yield func(*flotillav1.Message) bool) {
		// Start reading at the earliest due time instead of at the start of the key range. This skips the tombstones that
		// previously released messages have left in the store.
		first := moment{ms: q.GetMomentWakeMs(), calendar: true}
		if first.ms == 0 {
			return
		}
		for key, value := range rows.Visit(q.delayedKey(first, q.GetMomentFromId()), q.key(momentRows+1, 0)) {
			if skip > 0 {
				skip--
				continue
			}
			m := procedure.DecodeRow[internalv1.QueueMessage](value).GetMessage()
			m.DueAt = procedure.Time(binary.BigEndian.Uint64(key[len(key)-16:]))
			if !yield(m) {
				return
			}
		}
	}
}
