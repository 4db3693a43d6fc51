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

// fullFor is when to try again to send to a full queue.
const fullFor = time.Second

var (
	// ErrReceiptStale refuses a receipt whose delivery is over.
	ErrReceiptStale = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_RECEIPT_STALE, Code: codes.FailedPrecondition, HTTPStatus: 410,
		What:   "the receipt names no delivery that is under way: the message was acknowledged or given back, or its time was over",
		Advice: "what was done for the message may be done again by whoever has it now; take longer to deal with messages (visibility), or extend them",
	})
	errNoReceipt = &mvcc.InvalidError{Field: "receipt", Message: "is none that comes with a message when it is received"}
	errNoLetters = &mvcc.InvalidError{Field: "dead_letter", Message: "takes a dead_letter_queue in the settings of this queue: with /dead behind, its name would be too long"}
	// ErrMessageNotFound refuses the number of a message that is not there.
	ErrMessageNotFound = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_MESSAGE_NOT_FOUND, Code: codes.NotFound,
		What: "the queue has no message of this number", Advice: "it was acknowledged, removed or sent to another queue, or was never here",
	})
	// ErrMessageInFlight refuses to change a message that somebody has.
	ErrMessageInFlight = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_MESSAGE_IN_FLIGHT, Code: codes.FailedPrecondition, HTTPStatus: 409,
		What: "somebody has received the message, or it waits for the end of a lease", Advice: "nothing was changed; use its receipt, or try again once it is back",
	})
	// errMessageMoved has a request tried again whose message has moved since it was found.
	errMessageMoved = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_SHARD_BUSY, Code: codes.Unavailable, RetryAfter: 10 * time.Millisecond,
		What: "the message has moved within its queue while it was looked for", Advice: "try again",
	})
	errKeepsOrder  = &mvcc.InvalidError{Field: "delay", Message: "is not for single messages of a queue that is first in, first out: they keep their order"}
	errFromNowhere = &mvcc.InvalidError{Field: "to", Message: "must be set: the message comes from no other queue"}
	// ErrVersionMismatch refuses a request that was made for other settings than the queue has.
	ErrVersionMismatch = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_VERSION_MISMATCH, Code: codes.FailedPrecondition, HTTPStatus: 412,
		What: "the queue has another version than the request names", Advice: "nothing was changed; read the queue again",
	})
	errNoTarget = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition, HTTPStatus: 409,
		What: "the queue that the next dead letter goes to is not there", Advice: "nothing was changed; set that queue, or name another one",
		Facts: refusal.Facts{"state": "is not there"},
	})
	// ErrNotEmpty refuses to change the order of messages that are there.
	ErrNotEmpty = refusal.ByState(refusal.Error{
		Reason: flotillav1.Reason_REASON_WRONG_STATE, Code: codes.FailedPrecondition, HTTPStatus: 409,
		What: "fifo, and the delay of a queue that is first in, first out, can be changed only while the queue is empty", Advice: "nothing was changed; take another queue, or wait until this one is empty",
		Facts: refusal.Facts{"state": "has messages"},
	})
)

// tellMember is the answer for one member of a batch that is refused. The error is returned in its
// place if it refuses all: in a transaction, and when it is a failure.
func tellMember(tx procedure.Tx, field string, i int, err error) (*flotillav1.Error, error) {
	said, ok := refusal.Of(err)
	if !ok || !mvcc.IsRefusal(err) {
		return nil, err
	}
	if tx.Whole() {
		return nil, mvcc.InField(fmt.Sprintf("%s[%d]", field, i), err)
	}
	return said.Proto(), nil
}
