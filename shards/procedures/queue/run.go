package queue

import (
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// A run is a sequence of messages from one group of a FIFO queue that are delivered together to one receiver. The receiver can
// return the messages in any order, so each message stores its original position in the lane, which is called its turn. Returned
// messages are served first, and no new message is delivered while a run is in flight. All returned messages of a lane therefore
// belong to the same run, so it is cheap to keep them sorted (Q2).
//
// If a receive sets sqs_rules, the lane also records the turns of the messages in flight. A returned message whose turn is
// earlier than all of those turns is redelivered immediately, without waiting for the messages in flight.

// runMax is the maximum number of messages in a run.
const runMax = 10

// runsOn reports whether a run of this length can take one more message from the lane.
func (q *queue) runsOn(l *lane, run int) bool {
	return run > 0 && run < runMax && l.waiting() > 0 && q.inOrder(l, run) && q.leftFor(l) > 0
}

// inOrder reports whether the first waiting message of a FIFO lane comes before all of the lane's messages in flight. The
// parameter run is the number of messages that the current receive has already taken from the lane. Those messages are ignored.
func (q *queue) inOrder(l *lane, run int) bool {
	if l.GetInFlight() <= uint64(run) {
		return true
	}
	return len(l.GetTurns()) > run && l.GetBackFirst() < l.GetBackEnd() && q.readMessage(q.messageKey(l.id, l.next())).GetTurn() < l.GetTurns()[run]
}

// addTurn adds the original position (the turn) of a message that is being delivered to the lane's sorted list of in-flight
// turns.
func (l *lane) addTurn(given *internalv1.QueueDelivered, m *internalv1.QueueMessage) {
	if given.Turn = m.GetTurn(); given.GetPlace() < backPlaces {
		given.Turn = given.GetPlace() + 1
	}
	at, _ := slices.BinarySearch(l.GetTurns(), given.GetTurn())
	l.Turns = slices.Insert(l.GetTurns(), at, given.GetTurn())
}

// dropTurn undoes addTurn, if it was called for the message.
func (l *lane) dropTurn(given *internalv1.QueueDelivered) {
	if at, ok := slices.BinarySearch(l.GetTurns(), given.GetTurn()); ok {
		l.Turns = slices.Delete(l.GetTurns(), at, at+1)
	}
}

// placeBack returns the position at which a returned message is stored. Normally, that is the end of the lane's sequence of
// returned messages. In a FIFO queue, placeBack restores the original order instead, by shifting any returned messages that were
// sent later.
func (q *queue) placeBack(l *lane, m *internalv1.QueueMessage) uint64 {
	place := l.GetBackEnd()
	l.BackEnd++
	if !q.GetSettings().GetFifo() || predatesVersions(q.tx) {
		return backPlaces | place
	}
	for moved := 0; place > l.GetBackFirst() && moved < 2*runMax; place, moved = place-1, moved+1 {
		before := q.readMessage(q.messageKey(l.id, backPlaces|(place-1)))
		if !before.GetTakenOut() && before.GetTurn() <= m.GetTurn() {
			break
		}
		q.writeMessage(q.messageKey(l.id, backPlaces|place), before, eventEnqueued, false)
	}
	return backPlaces | place
}

// endRun moves the messages of a run that have used up their deliveries to the dead-letter queue, in order. It does so only once
// no message of the run is in flight. It stops at the first message that still has deliveries left, and ignores messages that
// were received with sqs_rules. The method deliver dead-letters those remaining messages later, when they reach the front of the
// lane.
func (q *queue) endRun(given *internalv1.QueueDelivered) {
	if !given.GetInRun() || given.GetSqsRules() {
		return
	}
	l := q.lane(laneID{given.GetPriority(), given.GetGroup()})
	for l.GetInFlight() == 0 && l.GetBackFirst() < l.GetBackEnd() {
		m := q.readMessage(q.messageKey(l.id, l.next()))
		if !m.GetSpent() && !m.GetTakenOut() {
			break
		}
		if q.shift(l); m.GetSpent() {
			q.bury(m)
		}
		q.settle(l)
	}
}
