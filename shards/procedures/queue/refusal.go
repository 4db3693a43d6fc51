package queue

import (
	"fmt"
	"time"

	"google.golang.org/grpc/codes"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// fullFor is the suggested retry delay after a send to a full queue.
const fullFor = time.Second

var (
	// ErrReceiptStale rejects a receipt whose message is no longer in flight under that receipt.
	ErrReceiptStale = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_RECEIPT_STALE, Code: codes.FailedPrecondition, HTTPStatus: 410,
		Message: "the receipt names no delivery that is under way: the message was acknowledged or given back, or its time was over",
		Advice:  "what was done for the message may be done again by whoever has it now; take longer to deal with messages (visibility), or extend them",
	})
	errNoReceipt = &mvcc.InvalidError{Field: "receipt", Message: "is none that comes with a message when it is received"}
	errNoLetters = &mvcc.InvalidError{Field: "dead_letter", Message: "requires the queue to have a dead_letter_queue, because its name is too long for the suffix /dead"}
	// ErrMessageNotFound means that no message has this ID.
	ErrMessageNotFound = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_MESSAGE_NOT_FOUND, Code: codes.NotFound,
		Message: "the queue has no message with this ID", Advice: "it was acknowledged, deleted or moved to another queue, or never existed",
	})
	// ErrJobNotFound means that no job has this ID or handle.
	ErrJobNotFound = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_JOB_NOT_FOUND, Code: codes.NotFound,
		Message: "the queue has no such job", Advice: "jobs are tracked only if the queue has job_retention when they are sent, and old finished jobs are deleted",
	})
	// ErrMessageInFlight rejects changes to a message in flight.
	ErrMessageInFlight = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_MESSAGE_IN_FLIGHT, Code: codes.FailedPrecondition, HTTPStatus: 409,
		Message: "the message is in flight, or is waiting for a lease to end", Advice: "nothing was changed; use its receipt, or try again once it returns to the queue",
	})
	// errMessageMoved is returned if a message has moved since the gateway looked it up. It makes the caller retry.
	errMessageMoved = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_SHARD_BUSY, Code: codes.Unavailable, RetryAfter: 10 * time.Millisecond,
		Message: "the message moved within its queue during the lookup", Advice: "try again",
	})
	errKeepsOrder   = &mvcc.InvalidError{Field: "delay", Message: "cannot be set for individual messages in a FIFO queue"}
	errGroupStopped = &mvcc.InvalidError{Field: "id", Message: "is a job in a stopped group: resume the group to retry it"}
	errFromNowhere  = &mvcc.InvalidError{Field: "to", Message: "must be set, because the message has no source queue"}
	// ErrVersionMismatch rejects a request whose expected version differs from the current version of the queue's settings.
	ErrVersionMismatch = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_VERSION_MISMATCH, Code: codes.FailedPrecondition, HTTPStatus: 412,
		Message: "the queue's version does not match the request", Advice: "nothing was changed; read the queue again",
	})
	errOtherPause = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_VERSION_MISMATCH, Code: codes.FailedPrecondition, HTTPStatus: 412,
		Message: "the pause has ended, or another pause has replaced it", Advice: "nothing was changed; read the queue or the group again",
	})
	errOtherLimits = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_VERSION_MISMATCH, Code: codes.FailedPrecondition, HTTPStatus: 412,
		Message: "the group's limits do not match the request", Advice: "nothing was changed; read the group again",
	})
	errTooManyOverrides = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_QUOTA_EXCEEDED, Code: codes.ResourceExhausted,
		Message:  "the queue already has 10,000 groups that are paused or have their own limits",
		Advice:   "unpause another group or remove its limits, or set limits for all groups in the queue's settings",
		Metadata: refusal.Metadata{"limit": "queue_group_overrides_max", "value": overridesMax},
	})
	errNoSpace = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_QUOTA_EXCEEDED, Code: codes.ResourceExhausted,
		Message: "the namespace has reached stored_bytes_max or keys_max", Advice: "delete data, or ask for a higher limit",
	})
	errNoTarget = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition, HTTPStatus: 409,
		Message: "the target queue of the next dead letter does not exist", Advice: "nothing was changed; create that queue, or choose another target",
		Metadata: refusal.Metadata{"state": "is not there"},
	})
	// errHasMessages rejects a purge that sets if_empty while the queue still has messages.
	errHasMessages = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition, HTTPStatus: 409,
		Message: "the queue is not empty", Advice: "nothing was deleted; consume or purge its messages first",
		Metadata: refusal.Metadata{"state": "has messages"},
	})
	// ErrNotEmpty rejects changing the ordering of a non-empty queue.
	ErrNotEmpty = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition, HTTPStatus: 409,
		Message: "fifo, and the delay of a FIFO queue, can be changed only while the queue is empty", Advice: "nothing was changed; use another queue, or wait until this one is empty",
		Metadata: refusal.Metadata{"state": "has messages"},
	})
)

// elementError converts the error of one element of a batch into a result for that element. If the batch is part of a
// transaction, or if the error is a storage failure, elementError returns an error that fails the whole request instead. An
// element's result is stored with the response, so its text must never change (R4).
func elementError(tx procedure.Tx, field string, i int, err error) (*flotillav1.Error, error) {
	described, ok := refusal.Of(err)
	if !ok || !mvcc.IsRefusal(err) {
		return nil, err
	}
	if tx.InTransaction() {
		return nil, mvcc.InField(fmt.Sprintf("%s[%d]", field, i), err)
	}
	return described.Proto(), nil
}
