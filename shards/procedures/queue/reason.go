package queue

import (
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

const (
	noCause         = flotillav1.QueueCause_QUEUE_CAUSE_UNSPECIFIED
	causeLeaseEnded = flotillav1.QueueCause_QUEUE_CAUSE_LEASE_ENDED
	causeTimedOut   = flotillav1.QueueCause_QUEUE_CAUSE_TIMED_OUT
	causeNacked     = flotillav1.QueueCause_QUEUE_CAUSE_NACKED
	causePurged     = flotillav1.QueueCause_QUEUE_CAUSE_PURGED
	causeReplaced   = flotillav1.QueueCause_QUEUE_CAUSE_REPLACED

	causeAttemptTimedOut = flotillav1.QueueCause_QUEUE_CAUSE_ATTEMPT_TIMED_OUT
)

// A reason says why a message was returned or a job was canceled. It is either a caller's text, or a code for which the gateway
// writes the sentence (see present). The zero value means that no reason was given.
type reason struct {
	text  string
	cause flotillav1.QueueCause
}

// setReason stores a reason in a message.
func (q *queue) setReason(m *flotillav1.Message, why reason) {
	why = messageReasonBeforeLevel13(q.tx, why)
	m.Reason, m.Cause = why.text, why.cause
}

// sentence returns the text that clients see. Replicas never store it, so it can be reworded.
func (r reason) sentence() string {
	switch r.cause {
	case causeLeaseEnded:
		return "the consumer's lease ended"
	case causeTimedOut:
		return "the visibility timeout expired"
	case causeAttemptTimedOut:
		return "the attempt exceeded its time limit"
	case causeNacked:
		return "it was nacked without a reason"
	case causePurged:
		return "the queue was purged"
	case causeReplaced:
		return "a newer message replaced it"
	default:
		return r.text
	}
}
