package queue

import "github.com/flotillakv/flotilla/shards/procedure"

// probeLanesMax is how many lanes of each ring are searched for a message that has never been delivered (Q2). Lanes move to
// the end of their ring when they are served, so later probes reach the remaining lanes.
const probeLanesMax = 32

// probeSearchesMax limits how often one operation searches for a message to probe with. The search is repeated if the chosen
// message turns out to have expired.
const probeSearchesMax = 4

// probeLane chooses the lane whose message is pushed next after a failure, so that failing messages cannot starve the others.
// It prefers a message that has never been delivered, and then the message that failed longest ago. The caller must reset the
// lane's skipsReturned field.
func (q *queue) probeLane() (oldest *lane) {
	var oldestMS uint64
	for _, r := range q.GetRings() {
		if oldest != nil && procedure.HasSpent(q.tx, batchUnits) {
			break
		}
		first := q.lane(laneID{r.GetPriority(), r.GetFirst()[len(link):]})
		head := q.readMessage(q.messageKey(first.id, first.next()))
		if head.GetRetries() == nil {
			return first
		}
		if l := q.untriedLane(first); l != nil {
			l.skipsReturned = true
			return l
		}
		if failedMS := head.GetRetries().GetFailedMs(); oldest == nil || failedMS < oldestMS {
			oldest, oldestMS = first, failedMS
		}
	}
	return oldest
}

// untriedLane searches a ring, starting at l, for a lane that may deliver a new message. It returns nil if there is none.
func (q *queue) untriedLane(l *lane) *lane {
	for range probeLanesMax {
		if l.GetFirst() < l.GetEnd() && (!q.GetSettings().GetFifo() || !l.servesReturned()) {
			return l
		}
		if l.GetBehind() == "" {
			break
		}
		l = q.lane(laneID{l.id.priority, l.GetBehind()[len(link):]})
	}
	return nil
}
