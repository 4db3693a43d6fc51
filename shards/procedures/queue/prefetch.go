package queue

import (
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// A consumer prefetches messages that it cannot start yet. If it crashes, nobody knows which of them had started, so they all
// count as delivered. A message that crashes its consumers therefore gets no more attempts than deliveries_max allows. Three rules
// keep the others from being dead-lettered before they have started. Only a first delivery is prefetched (deliver). Its timeout
// never dead-letters the message (redelivery.spared). And a last attempt after a crash is alone in its response, because the
// handler of another message could crash the consumer first.

// allowsPrefetch reports whether the queue's settings allow prefetching. A prefetched message would block its FIFO group, take
// another consumer's share of a limit, or use up its only attempt or its time limit.
func (q *queue) allowsPrefetch() bool {
	s := q.GetSettings()
	if q.attemptTimeoutMS() > 0 {
		return false
	}
	return !predatesParking(q.tx) && !s.GetFifo() && s.GetDeliveriesMax() != 1 && q.bounds() == bounds{} && !q.limitsGroups()
}

// startedAtOnce returns how many messages a receive asks for that its caller starts immediately.
func startedAtOnce(req *flotillav1.ReceiveMessagesRequest) int {
	if req.GetLimit() == 0 && req.GetPrefetch() == 0 {
		return 1
	}
	return int(req.GetLimit())
}

// takes returns how many messages a receive asks for in total.
func takes(req *flotillav1.ReceiveMessagesRequest) int {
	return startedAtOnce(req) + int(req.GetPrefetch())
}

// lastAttemptAfterCrash reports whether a message has one attempt left, and its last consumer has not settled it.
func (q *queue) lastAttemptAfterCrash(m *internalv1.QueueMessage) bool {
	most, cause := q.GetSettings().GetDeliveriesMax(), m.GetMessage().GetCause()
	return most > 0 && m.GetMessage().GetDeliveries()+1 >= most+m.GetExcused() && (cause == causeTimedOut || cause == causeLeaseEnded)
}
