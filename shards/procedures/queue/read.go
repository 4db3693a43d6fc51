package queue

import (
	"iter"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// lanesScannedMax limits how many lanes describe reads to find the queue's oldest message.
const lanesScannedMax = 100

func get(rows procedure.Rows, req *flotillav1.GetQueueRequest) (*flotillav1.GetQueueResponse, error) {
	q := openQueue(rows, req.GetQueue())
	return &flotillav1.GetQueueResponse{Queue: q.describe(), Version: q.version(), Notes: q.notes()}, nil
}

func (q *queue) describe() *flotillav1.Queue {
	told := &flotillav1.Queue{
		Name: q.name, Settings: q.effectiveSettings(), Ready: q.GetReady(), InFlight: q.GetInFlight(), Delayed: q.GetDelayed(),
		Stopped: q.GetStopped(), Counts: procedure.OrNew(q.GetCounts()), AtLimit: q.atLimit() && !q.paused(), HasPushTarget: q.GetPush() != nil,
		Pause: q.pauseOf(nil), PausedGroups: q.GetPausedGroups(),
	}
	if q.GetSettings().GetDeadLetterQueue() != "" || q.GetCounts().GetDead() > 0 {
		told.Dead = openQueue(q.rows, q.deadLetterQueue()).messages()
	}
	var oldest uint64
	for l := range q.availableLanes(lanesScannedMax) {
		oldest = earlier(oldest, q.headSentMS(l))
	}
	told.OldestAt = timeIfSet(oldest)
	return told
}

// earlier returns the earlier of two times, where 0 means none.
func earlier(a, b uint64) uint64 {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

// ShowsDead reports whether a caller who may see a queue may also see the size of its dead-letter queue. The default dead-letter
// queue needs no check, because its name begins with the queue's own name.
func ShowsDead(permissions tenancy.Permissions, namespace string, q *flotillav1.Queue) bool {
	name := q.GetSettings().GetDeadLetterQueue()
	return name == "" || mayRead(permissions, namespace, name)
}

// availableLanes iterates over the lanes that have messages to deliver, roughly in delivery order, and then over those of paused and
// limited groups. It yields at most the given number of lanes of each kind.
func (q *queue) availableLanes(most int) iter.Seq[*lane] {
	return func(yield func(*lane) bool) {
		for _, rings := range [][]*internalv1.QueueRing{q.GetRings(), q.GetWithheldRings()} {
			left := most
			for _, r := range rings {
				for next := r.GetFirst(); next != "" && left > 0; left-- {
					l := q.lane(laneID{r.GetPriority(), next[len(link):]})
					if !yield(l) {
						return
					}
					next = l.GetBehind()
				}
			}
		}
	}
}

func list(rows procedure.Rows, req *flotillav1.ListQueuesRequest) (*flotillav1.ListQueuesResponse, error) {
	queues, more := procedure.ReadPage[internalv1.QueueState](rows, stateRows, req, listMax)
	response := &flotillav1.ListQueuesResponse{More: more}
	for _, q := range queues {
		response.Queues = append(response.Queues, queueOf(rows, q.Name, q.Row).describe())
	}
	return response, nil
}
