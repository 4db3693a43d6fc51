package queue

import (
	"encoding/binary"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// purge removes all messages by giving the queue a new generation number (Life), or by deleting the queue if the request asks for
// that. The rows of the old generation become unreachable at once, and a timer deletes them later (Q4).
func purge(tx procedure.Tx, req *flotillav1.PurgeQueueRequest) (*flotillav1.PurgeQueueResponse, error) {
	s := &session{tx: tx}
	q := s.open(req.GetQueue())
	if q.GetLife() == 0 {
		return &flotillav1.PurgeQueueResponse{}, nil
	}

	if req.GetIfEmpty() && q.messages() > 0 && !predatesIfEmpty(tx) {
		return nil, errHasMessages
	}
	response := &flotillav1.PurgeQueueResponse{Messages: q.messages()}
	q.wakeForDelayed(moment{})
	q.wakeForDelayed(moment{calendar: true})
	rate := q.GetRoom().GetFullNs()
	q.dropCapacity()
	q.cancelPushTimer()
	if q.GetIdleWakeMs() != 0 {
		tx.CancelWakeAt(q.GetIdleWakeMs(), q.timer(timerIdle, 0))
	}

	// Even an empty queue may have rows that must be deleted: the rows of groups, and the placeholders of canceled messages.
	if !q.predatesEmptyRemoval() {
		q.startRemoval()
	}

	if req.GetRemove() {
		q.dropNotes()
		q.dropTarget()
		q.dropControls()
		tx.DeleteRow(stateKey(q.name))
		return response, nil
	}

	q.QueueState = &internalv1.QueueState{
		Settings: q.GetSettings(), Counts: q.GetCounts(), Noted: q.GetNoted(), Push: q.GetPush(), HandleKey: q.GetHandleKey(),
		PausedSinceMs: q.GetPausedSinceMs(), PausedMs: q.GetPausedMs(), Indexed: q.GetIndexed(),
		OverridesLife: q.GetOverridesLife(), Overrides: q.GetOverrides(), PausedGroups: q.GetPausedGroups(), GroupsWerePaused: q.GetPausedGroups() > 0,
	}
	if rate != 0 {
		q.Room = &internalv1.QueueRoom{FullNs: rate}
	}
	q.change()
	s.save()
	return response, nil
}

// startRemoval sets the timer that deletes the rows of the queue's generation.
func (q *queue) startRemoval() {
	q.tx.SetRow(procedure.NumberedKey(removalRows, q.name, q.GetLife(), 0), nil)
	q.tx.WakeAt(q.tx.ClockMS(), q.timer(timerRemoval, 0))
}

// remove deletes a slice of the rows of a purged generation, and sets a timer for the rest.
func remove(s *session, name string, life uint64) {
	tx := s.tx
	q := generation(tx, name, life)
	q.others = s
	progress := procedure.NumberedKey(removalRows, name, life, 0)
	from, ok := tx.Row(progress)
	if !ok {
		return
	}
	if len(from) == 0 {
		from = procedure.NumberedKey(contentRows, name, life, 0)
	}
	contents, end := procedure.NumberedKey(contentRows, name, life, 0), procedure.NumberedKey(contentRows, name, life+1, 0)
	for looked := 0; !q.removalDone(looked); looked++ {
		key, value, ok := tx.Next(from, end)
		if !ok {
			tx.DeleteRow(progress)
			return
		}
		q.removed(key[len(contents)], key[len(contents)+1:], value)
		tx.DeleteRow(key)
		from = append(key, 0)
	}
	tx.WakeAt(tx.ClockMS(), q.timer(timerRemoval, 0))
	tx.SetRow(progress, from)
}

// removed cleans up when a row of a purged generation is deleted. It cancels the row's timers, detaches a delivery from its
// lease, and notifies the procedure that sent a message.
func (q *queue) removed(kind byte, name, value []byte) {
	switch kind {
	case messageRows, delayedRows, momentRows:
		m := q.decodeMessage(value)
		if m.GetLatestMs() != 0 {
			q.tx.CancelWakeAt(m.GetLatestMs(), q.latestTimer(binary.BigEndian.Uint64(name), m))
		}
		q.notifyOwner(m)
		q.endJob(jobID(m), jobEnd{event: eventPurged})
	case deliveryRows:
		d := q.decodeDelivery(binary.BigEndian.Uint64(name), value)
		q.tx.CancelWakeAt(d.GetWakeMs(), q.timer(timerVisibility, d.number))
		if d.GetLease() != 0 && !q.orphaned(d) {
			q.tx.DetachFromLease(d.GetLease(), q.timer(0, d.number)[1:])
		}
	case groupRows:
		q.rest(name, value)
	case laneRows:
		l := &lane{id: laneID{uint32(name[0]), string(name[1:])}, QueueLane: procedure.DecodeRow[internalv1.QueueLane](value)}
		q.letGo(l)
		if l.GetExpiresMs() != 0 {
			q.tx.CancelWakeAt(l.GetExpiresMs(), q.laneTimer(timerExpiry, l.id))
		}
	}
}
