package queue

import (
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// queue is one operation's view of a queue.
type queue struct {
	rows procedure.Reader
	name string
	// QueueState is the queue's stored state. It is an empty message if the queue does not exist.
	*internalv1.QueueState
	// lanes caches the lanes that the operation has read. visited lists the same lanes in the order in which they were first
	// read.
	lanes   map[laneID]*lane
	visited []*lane
	// groups caches the groups that the operation has read, and grouped lists them in the order in which they were first read.
	// Both are used only for groups that have limits.
	groups  map[string]*group
	grouped []*group
	// overrides caches the overrides that the operation has looked up, with nil for a group that has none.
	overrides map[string]*internalv1.QueueOverride
	// headBytes is the size of the messages that headSentMS has read.
	headBytes int
	// target caches the row of the push target.
	target *internalv1.PushTargetRecord

	// The following fields are used only by operations that write.
	tx      procedure.Tx
	others  *session
	changed bool
	// large is true if the send request allows large messages (SendMessagesRequest.large).
	large bool
	// sending is true if the request contains the messages that the operation stores.
	sending bool
	// trusted is true if the messages are sent by another procedure, such as a schedule, instead of by a client.
	trusted bool
	// unsavedJob is the record of the tracked message that is being sent, until the message has a location.
	unsavedJob *job
	// arrived is the number of messages that became available during this operation.
	arrived int
	// groupLimitsChanged is true if the operation applies changed group limits. It may have removed the last of them.
	groupLimitsChanged bool
	// buried is the total size in bytes of the messages that this receive has moved to the dead-letter queue because they had
	// used up their deliveries.
	buried  int
	allowed capacity
}

func openQueue(rows procedure.Reader, name string) *queue {
	return queueOf(rows, name, procedure.OrNew(procedure.ReadRow[internalv1.QueueState](rows, stateKey(name))))
}

func queueOf(rows procedure.Reader, name string, state *internalv1.QueueState) *queue {
	return &queue{rows: rows, name: name, QueueState: state, lanes: make(map[laneID]*lane)}
}

// session holds the queues that one operation changes. There can be several, because an operation can move messages to or from a
// dead-letter queue.
type session struct {
	tx     procedure.Tx
	queues []*queue
	// finished is nil unless the operation has finished a job.
	finished *finishedJobs
}

func (s *session) open(name string) *queue {
	for _, q := range s.queues {
		if q.name == name {
			return q
		}
	}
	q := openQueue(s.tx, name)
	s.tx.Charge(len(q.GetRings()) / ringsPerUnit)
	q.tx, q.others, q.allowed = s.tx, s, q.capacityBefore()
	s.queues = append(s.queues, q)
	return q
}

// save stores the changed queues.
func (s *session) save() {
	for _, q := range s.queues {
		if q.changed {
			q.save()
		}
	}
	if s.finished != nil {
		s.finished.save()
		s.finished = nil
	}
}

// idleMS is how long a queue without settings or messages is kept.
const idleMS = 10 * 60 * 1000

func (q *queue) save() {
	q.saveGroups()
	for _, l := range q.visited {
		q.saveLane(l)
	}
	q.UsedMs = q.tx.ClockMS()
	if q.idle() && q.GetIdleWakeMs() == 0 {
		q.IdleWakeMs = q.GetUsedMs() + idleMS
		q.tx.WakeAt(q.GetIdleWakeMs(), q.timer(timerIdle, 0))
	}
	if receivers := q.saveCapacity(); receivers > 0 && len(q.GetRings()) > 0 {
		q.tx.SignalSome(stateKey(q.name), receivers)
	}
	q.trackPause()
	q.signalPush()
	procedure.WriteRow(q.tx, stateKey(q.name), q.QueueState)
}

// idle reports whether the queue has no state that needs to be kept.
func (q *queue) idle() bool {
	return q.GetSettings() == nil && !q.GetNoted() && q.GetPush() == nil && q.messages() == 0 && q.GetDedupFirst() == "" &&
		!q.paused() && q.GetOverrides() == 0
}

func (q *queue) messages() uint64 { return q.GetReady() + q.GetInFlight() + q.GetDelayed() }

// change marks the queue as changed, so that it is saved at the end of the operation. It also assigns a generation number
// (Life) to a queue that is new.
func (q *queue) change() {
	q.changed = true
	if q.GetLife() == 0 {
		q.Life = q.tx.NextToken()
	}
	q.recountOnce()
	q.startIndex()
	if q.GetCounts() == nil {
		q.Counts = &flotillav1.QueueCounts{}
	}
}

// ms converts a duration to milliseconds. It returns 0 for nil.
func ms(d *durationpb.Duration) uint64 { return uint64(max(0, d.AsDuration().Milliseconds())) }
