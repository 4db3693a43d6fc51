package queue

import (
	"cmp"
	"math/bits"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/timestamppb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// laneID identifies a lane within a queue.
type laneID struct {
	priority uint32
	group    string
}

// after returns the smallest ID that sorts after this one.
func (id laneID) after() laneID { return laneID{id.priority, id.group + "\x00"} }

// A lane is the ordered list of the messages that have the same group and the same priority.
type lane struct {
	id laneID
	*internalv1.QueueLane
	// existed is true if the lane had a stored row.
	existed bool
	// skipsReturned makes the lane serve its first new message instead of its returned messages. It is set temporarily while a
	// push target is probed (see push_probe.go).
	skipsReturned bool
}

// backPlaces is the first position in a lane's second sequence, which holds the messages that were returned after a delivery.
const backPlaces = 1 << 63

// ready returns the number of waiting messages, including placeholders for removed messages (see takeOut).
func (l *lane) ready() uint64 { return l.GetEnd() - l.GetFirst() + l.GetBackEnd() - l.GetBackFirst() }

// waiting returns the number of waiting messages, excluding placeholders.
func (l *lane) waiting() uint64 { return l.ready() - l.GetTakenOut() }

// servesReturned reports whether the lane's next message is one that was delivered before and then returned to the queue.
func (l *lane) servesReturned() bool { return l.GetBackFirst() < l.GetBackEnd() && !l.skipsReturned }

// next returns the position of the first waiting message. The lane must not be empty.
func (l *lane) next() uint64 {
	if l.servesReturned() {
		return backPlaces | l.GetBackFirst()
	}
	return l.GetFirst()
}

// pass advances past the first waiting message.
func (l *lane) pass() {
	l.HeadSentMs = nil
	if l.servesReturned() {
		l.BackFirst++
	} else {
		l.First++
	}
}

// dropLast frees a position if it is the last in its sequence, and reports whether it did.
func (l *lane) dropLast(place uint64) bool {
	switch place + 1 {
	case l.GetEnd():
		l.End--
	case backPlaces | l.GetBackEnd():
		l.BackEnd--
	default:
		return false
	}
	return true
}

// lane loads a lane. It returns an empty lane if none is stored.
func (q *queue) lane(id laneID) *lane {
	if l := q.lanes[id]; l != nil {
		return l
	}
	stored := procedure.ReadRow[internalv1.QueueLane](q.rows, q.laneKey(id))
	l := &lane{id: id, QueueLane: procedure.OrNew(stored), existed: stored != nil}
	q.lanes[id] = l
	q.visited = append(q.visited, l)
	return l
}

// headBytesMax limits the total size of the messages that one command reads only to record when they were sent. The limit is
// needed because other commands wait meanwhile. If a lane is skipped because of the limit, the next command that uses the lane
// records the time.
const headBytesMax = 4 << 20

// becomesReady starts the age of a message.
func (q *queue) becomesReady(m *internalv1.QueueMessage) {
	if now := q.tx.TimeMS(); !predatesReadyTimes(q.tx) && now != sentMS(m) {
		m.ReadyMs = now
	}
}

func sentMS(m *internalv1.QueueMessage) uint64 {
	return uint64(m.GetMessage().GetSentAt().AsTime().UnixMilli())
}

// headSentMS returns when the first waiting message of a lane became available, or 0 if it is a placeholder. The lane must not be empty.
func (q *queue) headSentMS(l *lane) uint64 {
	if l.HeadSentMs != nil {
		return l.GetHeadSentMs()
	}
	row, ok := q.rows.Row(q.messageKey(l.id, l.next()))
	if !ok {
		procedure.Fail(errMessageMissing)
	}
	q.headBytes += len(row)
	// These are the protobuf field numbers of QueueMessage.message, QueueMessage.ready_ms and Message.sent_at. Only those fields
	// are read, because decoding the whole row would copy the message body.
	const message, ready, sentAt = 1, 15, 8
	if ms, n := protowire.ConsumeVarint(fieldOf(row, ready)); n > 0 {
		return ms
	}
	return uint64(procedure.DecodeRow[timestamppb.Timestamp](fieldOf(fieldOf(row, message), sentAt)).AsTime().UnixMilli())
}

// fieldOf returns the value of a field of an encoded protobuf message, without its length, or nil.
func fieldOf(encoded []byte, wanted protowire.Number) []byte {
	for {
		number, kind, n := protowire.ConsumeField(encoded)
		if n < 0 {
			return nil
		}
		if number == wanted {
			value := encoded[protowire.SizeTag(number):n]
			if kind == protowire.BytesType {
				value, _ = protowire.ConsumeBytes(value)
			}
			return value
		}
		encoded = encoded[n:]
	}
}

// saveLane stores a lane, or deletes its row if the lane has no waiting or in-flight messages.
func (q *queue) saveLane(l *lane) {
	q.reindex(l)
	if l.ready() > 0 && !predatesHeadTimes(q.tx) && q.headBytes < headBytesMax {
		l.HeadSentMs = new(q.headSentMS(l))
	}
	if l.ready() > 0 || l.GetInFlight() > 0 {
		procedure.WriteRow(q.tx, q.laneKey(l.id), l.QueueLane)
		return
	}
	q.letGo(l)
	if l.GetExpiresMs() != 0 {
		q.tx.CancelWakeAt(l.GetExpiresMs(), q.laneTimer(timerExpiry, l.id))
	}
	if l.existed {
		q.tx.DeleteRow(q.laneKey(l.id))
	}
}

// laneFrom returns the first lane at or after id in key order, or nil if there is none.
func (q *queue) laneFrom(id laneID) *lane {
	key, _, ok := q.tx.Next(q.laneKey(id), q.key(laneRows+1, 0))
	if !ok {
		return nil
	}
	name := key[len(q.key(laneRows, 0)):]
	return q.lane(laneID{uint32(name[0]), string(name[1:])})
}

// load returns the load class of a lane that has the given number of messages in flight. The class determines which ring the lane
// is in. The scale is logarithmic, so small changes rarely move the lane to another ring.
func load(inFlight uint64) uint32 { return uint32(bits.Len64(inFlight / 8)) }

// withheldLoad takes the place of the load class for a lane that only its group's pause or limits keep from being served. Such lanes
// have rings of their own, which receives ignore. Peeks and redrives find their messages there.
const withheldLoad = 127

func (l *lane) inServedRing() bool { return l.GetListed() && l.GetLoad() != withheldLoad }

// available reports whether a message of the lane could be received now if there were no limits.
func (q *queue) available(l *lane) bool {
	return l.waiting() > 0 && !l.GetStopped() && l.GetHeldUntilMs() == 0 && (!q.GetSettings().GetFifo() || q.inOrder(l, 0))
}

// servable reports whether a message of the lane can be received now.
func (q *queue) servable(l *lane) bool { return q.available(l) && q.leftFor(l) > 0 }

// settle must be called after a lane has changed. It keeps the lane in the right ring while the lane has a message to deliver,
// and removes it from the rings otherwise (Q3).
func (q *queue) settle(l *lane) {
	belongs, load := q.available(l), load(l.GetInFlight())
	if belongs && q.leftFor(l) == 0 {
		belongs, load = q.GetIndexed(), withheldLoad
	}
	if l.GetListed() && (!belongs || l.GetLoad() != load) {
		q.unlist(l)
	}
	if belongs && !l.GetListed() {
		q.list(l, load)
	}
}

// served moves a lane that has just delivered a message to the end of its ring, so that the other lanes go first.
func (q *queue) served(l *lane) {
	if l.GetListed() && (l.GetBehind() != "" || l.GetBefore() != "") {
		q.unlist(l)
	}
	q.settle(l)
}

// ringsFor returns the list of rings that has those of a load class.
func (q *queue) ringsFor(load uint32) *[]*internalv1.QueueRing {
	if load == withheldLoad {
		return &q.WithheldRings
	}
	return &q.Rings
}

// ring returns the index of a ring, or the index at which to insert it. Rings are sorted by descending priority,
// and then by ascending load.
func (q *queue) ring(priority, load uint32) (int, bool) {
	return slices.BinarySearchFunc(*q.ringsFor(load), laneRing{priority, load}, func(r *internalv1.QueueRing, at laneRing) int {
		return cmp.Or(cmp.Compare(at.priority, r.GetPriority()), cmp.Compare(r.GetLoad(), at.load))
	})
}

type laneRing struct{ priority, load uint32 }

// link is the prefix of the group names that are stored in the links of a ring. An empty link means that there is no neighbor.
// The empty string is also a valid group name, so the prefix is needed to tell the two apart.
const link = "="

// neighbour looks up the lane that a link points to, and calls the given function with that lane. It does nothing if the link is
// empty.
func (q *queue) neighbour(priority uint32, to string, do func(*lane)) {
	if to != "" {
		do(q.lane(laneID{priority, to[len(link):]}))
	}
}

// list appends a lane to a ring.
func (q *queue) list(l *lane, load uint32) {
	self := link + l.id.group
	l.Listed, l.Load, l.Before, l.Behind = true, load, "", ""
	rings := q.ringsFor(load)
	i, ok := q.ring(l.id.priority, load)
	if !ok {
		*rings = slices.Insert(*rings, i, &internalv1.QueueRing{Priority: l.id.priority, Load: load, First: self, Last: self})
		return
	}
	r := (*rings)[i]
	l.Before, r.Last = r.GetLast(), self
	q.neighbour(l.id.priority, l.GetBefore(), func(last *lane) { last.Behind = self })
}

// unlist removes a lane from its ring.
func (q *queue) unlist(l *lane) {
	rings := q.ringsFor(l.GetLoad())
	i, _ := q.ring(l.id.priority, l.GetLoad())
	r := (*rings)[i]
	before, behind := l.GetBefore(), l.GetBehind()
	l.Listed, l.Load, l.Before, l.Behind = false, 0, "", ""
	if before == "" && behind == "" {
		*rings = slices.Delete(*rings, i, i+1)
		return
	}
	if before == "" {
		r.First = behind
	}
	if behind == "" {
		r.Last = before
	}
	q.neighbour(l.id.priority, before, func(other *lane) { other.Behind = behind })
	q.neighbour(l.id.priority, behind, func(other *lane) { other.Before = before })
}

// front returns the lane to serve next, or nil if there is none.
func (q *queue) front() *lane { return q.firstOf(q.GetRings()) }

// frontIgnoringLimits is like front, but continues with the lanes of paused and limited groups.
func (q *queue) frontIgnoringLimits() *lane {
	if l := q.front(); l != nil {
		return l
	}
	return q.firstOf(q.GetWithheldRings())
}

func (q *queue) firstOf(rings []*internalv1.QueueRing) *lane {
	if len(rings) == 0 {
		return nil
	}
	return q.lane(laneID{rings[0].GetPriority(), rings[0].GetFirst()[len(link):]})
}

// push appends a message to its lane. A message that is coming back after a delivery goes into the lane's sequence of returned
// messages instead of its main sequence.
func (q *queue) push(m *internalv1.QueueMessage, back bool) {
	q.change()
	l := q.laneToChange(laneOf(m))
	place := l.GetEnd()
	if back {
		place = q.placeBack(l, m)
	} else {
		l.End++
		q.becomesReady(m)
	}
	if place == l.next() && !predatesHeadTimes(q.tx) {
		l.HeadSentMs = new(cmp.Or(m.GetReadyMs(), sentMS(m)))
	}
	q.writeMessage(q.messageKey(l.id, place), m, eventEnqueued, !back || !q.GetSettings().GetFifo())
	q.Ready++
	q.arrived++
	kept := m.GetKeptUntilMs()
	if kept != 0 && l.GetExpiresMs() == 0 {
		q.expireAt(l, q.expiryMS(m))
	}
	if !back {
		l.Mixed = l.GetMixed() || l.ready() > 1 && kept != 0 && (l.GetLastKeptMs() == 0 || l.GetLastKeptMs() > kept)
		l.LastKeptMs = kept
	}
	q.settle(l)
}

// expireAt schedules the next check for expired messages at the front of a lane.
func (q *queue) expireAt(l *lane, clockMS uint64) {
	if l.GetExpiresMs() != 0 {
		q.tx.CancelWakeAt(l.GetExpiresMs(), q.laneTimer(timerExpiry, l.id))
	}
	l.ExpiresMs = clockMS
	q.tx.WakeAt(clockMS, q.laneTimer(timerExpiry, l.id))
}

// pass advances past a lane's first message, and schedules an expiry check if needed.
func (q *queue) pass(l *lane) {
	l.pass()
	if l.GetMixed() && l.ready() > 0 && (l.GetExpiresMs() == 0 || l.GetExpiresMs() > q.tx.ClockMS()) {
		q.expireAt(l, q.tx.ClockMS()) // the next message may have a shorter retention period
	}
}

// shift removes and returns the first message of a non-empty lane, and deletes its row.
func (q *queue) shift(l *lane) *internalv1.QueueMessage {
	key := q.messageKey(l.id, l.next())
	m := q.readMessage(key)
	q.change()
	q.pass(l)
	if m.GetTakenOut() {
		l.TakenOut--
	} else {
		q.Ready--
	}
	q.tx.DeleteRow(key)
	return m
}

// expire counts a message as expired, releases its unique key and notifies its owner. It ignores placeholders (see takeOut). The
// caller must remove the message from its lane.
func (q *queue) expire(m *internalv1.QueueMessage) {
	if !m.GetTakenOut() {
		q.Counts.Expired++
		q.leave(m)
		q.endJob(jobID(m), jobEnd{event: eventExpired})
	}
}
