package queue

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

const (
	// These constants bound the visibility timeout of a pushed message. The minimum gives the sender enough time to extend the
	// timeout. The maximum is needed because the requests of a failed sender count toward the concurrency limit until the timeout
	// expires.
	pushVisibilityMinMS = 3000
	pushVisibilityMaxMS = 60_000

	pushWeightBytes = 16 << 10
)

// PushWeight returns how much of a sender's capacity a message uses: 1, plus 1 for each 16 KiB.
func PushWeight(m *flotillav1.Message) int { return 1 + contentBytes(m)/pushWeightBytes }

// contentBytes returns the size of a message's body and attributes.
func contentBytes(m *flotillav1.Message) int {
	size := len(m.GetBody())
	for name, value := range m.GetAttributes() { //tidy:order because only the sum counts
		size += len(name) + len(value)
	}
	return size
}

func checkSyncPush(req *internalv1.SyncPushRequest) error {
	return cmp.Or(checkNamed(req), checkBatch(len(req.GetResults())), checkBatch(len(req.GetExtend())))
}

func syncPush(tx procedure.Tx, req *internalv1.SyncPushRequest) (*internalv1.SyncPushResponse, error) {
	s := &session{tx: tx}
	q := s.open(req.GetQueue())
	q.pauseIfInvalid(req.GetLocation(), req.GetRevoked() && req.GetKnownVersion() == q.pushTarget().GetVersion())
	q.observe(req.GetResults())
	q.settlePushed(req)
	response, err := q.receivePushed(req)
	if err != nil {
		return nil, err
	}
	s.save()
	response.Canceled = q.canceledJobs(req.GetJobs())
	response.More = len(q.GetRings()) > 0 && !q.atLimit() && q.freeRequests(req.GetRunning()+uint32(len(response.GetMessages()))) > 0
	return q.withTarget(req, response), nil
}

// settlePushed applies the results of finished push requests to their messages. It ignores stale receipts, because a target may
// acknowledge or nack a message through the API before it responds to the request.
func (q *queue) settlePushed(req *internalv1.SyncPushRequest) {
	var deliveries []*delivery
	extended, reasonBytes := q.tx.ClockMS()+q.pushVisibilityMS(), 0
	for _, result := range req.GetResults() {
		d, at, err := q.find(&deliveries, result.GetReceipt())
		if err != nil {
			continue
		}
		q.change()
		given, outcome := d.GetMessages()[at], result.GetAttempt().GetOutcome()
		// The target may still be working on a canceled request. Until the request would have timed out, its message therefore
		// stays in flight and counts toward the concurrency limit.
		given.Abandoned = result.GetAttempt() == nil && result.GetDelayMs() > 0 && !predatesPushRules(q.tx)
		if outcome == pushDeferred {
			q.endRequest(given)
		}
		if outcome == pushDeferred || given.GetAbandoned() {
			// Set the message's deadline to the end of the reported delay, unless the target has extended the deadline through
			// the API. Such an extension shows as a deadline that is later than both the end of the delay and the sender's own
			// extension.
			if due := q.tx.ClockMS() + result.GetDelayMs(); given.GetDueMs() <= max(due, extended) {
				given.DueMs = due
			}
			continue
		}
		d.Messages = slices.Delete(d.Messages, at, at+1)
		if outcome == pushAcked {
			q.completeJob(given, result.GetJobResult(), result.GetJobResultError())
			q.ack(given)
			continue
		}
		why := q.afterFailure(result, given.GetPriority())
		if reasonBytes += len(why.reason.text); !procedure.FitsOptionalText(q.tx, reasonBytes) {
			why.reason = reason{}
		}
		q.redeliver(given, why)
	}

	for _, receipt := range req.GetExtend() {
		if d, at, err := q.find(&deliveries, receipt); err == nil {
			given := d.GetMessages()[at]
			given.DueMs = max(given.GetDueMs(), extended)
		}
	}

	for _, d := range deliveries {
		q.goOn(d)
	}
}

// endRequest stops counting a message toward the target's concurrency limit.
func (q *queue) endRequest(given *internalv1.QueueDelivered) {
	if given.GetPushing() {
		given.Pushing = false
		q.Pushing--
	}
}

func (q *queue) receivePushed(req *internalv1.SyncPushRequest) (*internalv1.SyncPushResponse, error) {
	response := &internalv1.SyncPushResponse{}
	limit := int(min(uint64(min(req.GetLimit(), q.freeRequests(req.GetRunning()), receiveMax)), q.left()))
	if limit == 0 || len(q.GetRings()) == 0 {
		return response, nil
	}

	d := q.newDelivery(0, q.pushVisibilityMS())
	capacity, size := int(req.GetWeightMax()), 0
	for looked := 0; len(d.GetMessages()) < limit && size < answerBytesMax && !q.receiveDone(looked, limit); looked++ {
		l := q.front()
		if l == nil {
			break
		}
		if q.GetPush().GetFailing() && len(d.GetMessages()) == 0 && looked < probeSearchesMax {
			l = q.probeLane()
		}
		var m *flotillav1.Message
		weight := q.headWeight(l)
		if weight <= capacity {
			m, _ = q.deliver(l, d, manner{})
		}
		if l.skipsReturned = false; weight > capacity {
			response.NextWeight = uint32(weight)
			break
		}
		if m != nil {
			response.Messages = append(response.Messages, m)
			capacity, size = capacity-weight, size+proto.Size(m)
		}
	}

	if len(d.GetMessages()) == 0 {
		return response, nil
	}
	for _, given := range d.GetMessages() {
		given.Pushed, given.Pushing = true, true
		q.Pushing++
	}
	q.startRequests()
	return response, q.begin(d)
}

// headWeight returns the PushWeight of a lane's first message, without decoding a small message.
func (q *queue) headWeight(l *lane) int {
	row, _ := q.rows.Row(q.messageKey(l.id, l.next()))
	if len(row) < pushWeightBytes {
		return 1
	}
	return PushWeight(procedure.DecodeRow[internalv1.QueueMessage](row).GetMessage())
}

func (q *queue) pushVisibilityMS() uint64 {
	return min(max(q.visibilityMS(nil), pushVisibilityMinMS), pushVisibilityMaxMS)
}

// withTarget adds the data that a sender needs in order to deliver the response's messages: the visibility timeout, and the
// target's record unless the sender already has its current version.
func (q *queue) withTarget(req *internalv1.SyncPushRequest, response *internalv1.SyncPushResponse) *internalv1.SyncPushResponse {
	response.VisibilityMs = cmp.Or(response.GetVisibilityMs(), q.pushVisibilityMS())
	if len(response.GetMessages()) > 0 && q.pushTarget().GetVersion() != req.GetKnownVersion() {
		response.Record = q.pushTarget()
	}
	return response
}

// syncPushRetries defines how retries of a SyncPush request are answered. As for an ordinary receive, only one receipt of the
// response is stored, which identifies the delivery. A retry after a leader change therefore gets the same messages.
func syncPushRetries() procedure.Poll[*internalv1.SyncPushRequest, *internalv1.SyncPushResponse] {
	return procedure.Poll[*internalv1.SyncPushRequest, *internalv1.SyncPushResponse]{
		Await: func(*internalv1.SyncPushRequest, *internalv1.SyncPushResponse) proto.Message { return nil },
		Keep: func(response *internalv1.SyncPushResponse) *internalv1.SyncPushResponse {
			brief := kept(&flotillav1.ReceiveMessagesResponse{Messages: response.GetMessages()})
			return &internalv1.SyncPushResponse{Messages: brief.GetMessages(), VisibilityMs: response.GetVisibilityMs(), More: true}
		},
		Recall: func(tx procedure.Tx, req *internalv1.SyncPushRequest, stored *internalv1.SyncPushResponse) (*internalv1.SyncPushResponse, error) {
			q := openQueue(tx, req.GetQueue())
			if len(stored.GetMessages()) == 0 || q.GetPush() == nil {
				stored.Messages = nil
				return stored, nil
			}
			again, err := recall(tx, &flotillav1.ReceiveMessagesRequest{Queue: q.name}, &flotillav1.ReceiveMessagesResponse{Messages: stored.GetMessages()})
			stored.Messages = again.GetMessages()
			return q.withTarget(req, stored), err
		},
	}
}
