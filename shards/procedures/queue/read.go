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
		Stopped: q.GetStopped(), Counts: procedure.OrNew(q.GetCounts()), AtLimit: q.atLimit(), HasPushTarget: q.GetPush() != nil,
	}
	if q.GetSettings().GetDeadLetterQueue() != "" || q.GetCounts().GetDead() > 0 {
		told.Dead = openQueue(q.rows, q.deadLetterQueue()).messages()
	}
	var oldest uint64
	for l := range q.servableLanes(lanesScannedMax) {
		if sent := q.headSentMS(l); sent != 0 && (oldest == 0 || sent < oldest) {
			oldest = sent
		}
	}
	if oldest != 0 {
		told.OldestAt = procedure.Time(oldest)
	}
	return told
}

// ShowsDead reports whether a caller who may see a queue may also see the size of its dead-letter queue. The default dead-letter
// queue needs no check, because its name begins with the queue's own name.
func ShowsDead(permissions tenancy.Permissions, namespace string, q *flotillav1.Queue) bool {
	name := q.GetSettings().GetDeadLetterQueue()
	return name == "" || mayRead(permissions, namespace, name)
}

// servableLanes iterates over the lanes that have messages to deliver, roughly in delivery order. It yields at most the given
// number of lanes.
func (q *queue) servableLanes(most int) iter.Seq[*lane] {
	return func(yield func(*lane) bool) {
		for _, r := range q.GetRings() {
			for next := r.GetFirst(); next != "" && most > 0; most-- {
				l := q.lane(laneID{r.GetPriority(), next[len(link):]})
				if !yield(l) {
					return
				}
				next = l.GetBehind()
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
