package queue

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// These are the limits on requests. They are the same for all tenants.
const (
	nameBytesMax      = 256
	bodyBytesMax      = 256 << 10
	attributesMax     = 32
	attributeBytesMax = 128 // the limit for an attribute's name
	attributesBytes   = 16 << 10
	largeBytesMax     = 3 << 19 // the limit for the body and the attributes of a large message together
	largeNameBytesMax = 256     // the limit for an attribute's name in a large message
	notesMax          = 100
	notesBytesMax     = 128 << 10
	labelBytesMax     = 128 // the limit for group names, deduplication IDs and unique keys
	priorityMax       = 9
	reasonBytesMax    = 1 << 10
	batchMax          = 1000
	receiveMax        = 100
	peekMax           = 100
	peekSkipMax       = 10_000
	listMax           = 100
	// answerBytesMax limits the total size of the messages in a response. The last message may take the response over this limit.
	answerBytesMax = 1 << 20

	visibilityMax  = 12 * time.Hour
	delayMax       = 365 * 24 * time.Hour
	receiveWaitMax = time.Minute
	awaitMax       = time.Hour
)

func checkNamed[R named](req R) error { return checkName("queue", req.GetQueue()) }

func checkName(field, name string) error {
	return cmp.Or(procedure.Require(name != "", field, "must be set"), checkNameLength(name))
}

func checkNameLength(name string) error {
	return procedure.CheckSize("queue_name_bytes_max", len(name), nameBytesMax, "use a shorter name")
}

func checkCount(field string, count int) error {
	return cmp.Or(procedure.Require(count > 0, field, "must not be empty"), checkBatch(count))
}

func checkBatch(count int) error {
	return procedure.CheckSize("queue_batch_max", count, batchMax, "make several requests")
}

func checkGroup(group string) error {
	return procedure.CheckSize("message_group_bytes_max", len(group), labelBytesMax, "take a shorter one")
}

func checkGrouped[R interface {
	named
	GetGroup() string
}](req R) error {
	return cmp.Or(checkNamed(req), checkGroup(req.GetGroup()))
}

func checkDedupID(id string) error {
	return procedure.CheckSize("message_dedup_id_bytes_max", len(id), labelBytesMax, "take a shorter one, such as a hash")
}

func checkSend(req *flotillav1.SendMessagesRequest) error {
	return cmp.Or(checkNamed(req), checkCount("messages", len(req.GetMessages())))
}

// checkNew validates a new message, and returns the moment at which it becomes available. Its errors are stored as part of the
// response, so their texts must not change (see elementError).
func (q *queue) checkNew(m *flotillav1.NewMessage) (when moment, err error) {
	bytes, named := 0, true
	nameMax, bodyMax, attributesBytesMax := attributeBytesMax, bodyBytesMax, attributesBytes
	if q.large {
		nameMax, bodyMax, attributesBytesMax = largeNameBytesMax, largeBytesMax, largeBytesMax-len(m.GetBody())
	}

	for name, value := range m.GetAttributes() { //tidy:order because the total size and the validity of the names do not depend on it
		bytes += len(name) + len(value)
		named = named && name != "" && len(name) <= nameMax
	}
	settings, delayed := q.GetSettings(), m.GetDelay() != nil || m.GetAt() != nil
	err = cmp.Or(
		procedure.Require(named, "attributes", "must have names of 1 to %d bytes", nameMax),
		procedure.CheckSize("message_body_bytes_max", len(m.GetBody()), bodyMax, "put it under a key, and let the message name that"),
		procedure.CheckSize("message_attributes_max", len(m.GetAttributes()), attributesMax, "put some of them into the body"),
		procedure.CheckSize("message_attributes_bytes_max", bytes, attributesBytesMax, "put some of them into the body"),
		checkGroup(m.GetGroup()),
		checkDedupID(m.GetDedupId()),
		procedure.CheckDuration("delay", m.GetDelay(), 0, delayMax),
		procedure.Require(m.GetAfterLease() >= 0, "after_lease", "must be the id of a lease, or 0 for none"),
		procedure.Require(m.GetAfterLease() == 0 || !delayed, "after_lease", "and a delay do not go together: leave one out"),
		procedure.Require(m.GetPriority() <= priorityMax, "priority", "must be 0 to %d", priorityMax),
		procedure.Require(m.GetPriority() == 0 || !settings.GetFifo(), "priority", "is not for a queue that is first in, first out"),
		procedure.Require(!delayed || !settings.GetFifo(), "delay", "is not for single messages of a queue that is first in, first out: give the queue one"),
		procedure.Require(m.GetDelay() == nil || m.GetAt() == nil, "at", "and delay are two ways to say one thing: leave one out"),
		procedure.Require(m.GetAt() == nil || m.GetAt().CheckValid() == nil, "at", "must be a moment"),
	)
	switch {
	case err != nil:
		return moment{}, err
	case m.GetDelay() != nil:
		return q.after(ms(m.GetDelay())), nil
	case m.GetAt() == nil:
		return q.after(ms(settings.GetDelay())), nil
	}
	return q.on(m.GetAt())
}

// on converts a message's absolute delivery time to a moment. It rejects a time that is more than delayMax in the future.
func (q *queue) on(at *timestamppb.Timestamp) (moment, error) {
	wait := at.AsTime().Sub(time.UnixMilli(int64(q.tx.TimeMS())))
	if wait > delayMax {
		return moment{}, mvcc.Invalid("at", "must be within %s", procedure.Spell(delayMax))
	}
	if wait <= 0 {
		return moment{}, nil
	}
	return moment{ms: q.tx.TimeMS() + uint64(wait.Milliseconds()), calendar: true}, nil
}

// checkUnique validates a message's unique key.
func checkUnique(m *flotillav1.NewMessage) error {
	key, until := m.GetUniqueKey(), m.GetUniqueUntil()
	return cmp.Or(
		procedure.CheckSize("message_unique_key_bytes_max", len(key), labelBytesMax, "take a shorter one, such as a hash"),
		procedure.Require(key != "", "unique_key", "must be set with unique_until"),
		procedure.Require(until == flotillav1.UniqueUntil_UNIQUE_UNTIL_BEGUN || until == flotillav1.UniqueUntil_UNIQUE_UNTIL_DONE, "unique_until",
			"must be set with unique_key: begun lets the next message in once somebody has received this one, done once it is acknowledged"),
	)
}

func checkReceive(req *flotillav1.ReceiveMessagesRequest) error {
	return cmp.Or(
		checkNamed(req),
		procedure.CheckSize("receive_messages_max", takes(req), receiveMax, "repeat the request to receive more"),
		procedure.CheckDuration("wait", req.GetWait(), 0, receiveWaitMax),
		procedure.CheckDuration("visibility", req.GetVisibility(), 0, visibilityMax),
		procedure.Require(req.GetLease() >= 0, "lease", "must be the id of a lease, or 0 for none"),
	)
}

func checkAwait(req *flotillav1.AwaitMessagesRequest) error {
	return cmp.Or(checkNamed(req), procedure.CheckDuration("wait", req.GetWait(), 0, awaitMax))
}

// receipted is implemented by the requests that refer to received messages by their receipts.
type receipted interface {
	named
	GetReceipts() []string
}

func checkReceipts[R receipted](req R) error {
	return cmp.Or(checkNamed(req), checkCount("receipts", len(req.GetReceipts())))
}

// checkPerReceipt validates the results or the progress in a request.
func checkPerReceipt(tx procedure.Tx, req receipted, field string, values [][]byte, limit string, bytesMax int) error {
	if len(values) == 0 || predatesJobs(tx) {
		return nil
	}
	largest := 0
	for _, value := range values {
		largest = max(largest, len(value))
	}
	return cmp.Or(
		procedure.Require(len(values) == len(req.GetReceipts()), field, "must have one value per receipt"),
		procedure.CheckSize(limit, largest, bytesMax, "store the data in a key, and pass the key's name"),
	)
}

func checkNack(req *flotillav1.NackMessagesRequest) error {
	return cmp.Or(checkReceipts(req), procedure.CheckDuration("delay", req.GetDelay(), 0, visibilityMax))
}

// checkReasons validates the reason and the dead_letter field of a nack.
func checkReasons(req *flotillav1.NackMessagesRequest) error {
	dies := req.GetDeadLetter()
	return cmp.Or(
		procedure.CheckSize("message_reason_bytes_max", len(req.GetReason()), reasonBytesMax, "use a shorter reason"),
		procedure.Require(!dies || !req.GetUntried(), "dead_letter", "cannot be combined with untried"),
		procedure.Require(!dies || ms(req.GetDelay()) == 0, "dead_letter", "and a delay do not go together: leave one out"),
	)
}

func checkExtend(req *flotillav1.ExtendMessagesRequest) error {
	return cmp.Or(checkReceipts(req), procedure.CheckDuration("visibility", req.GetVisibility(), 0, visibilityMax))
}

// checkNotes validates a queue's notes.
func checkNotes(notes map[string]string) error {
	bytes := 0
	for name, value := range notes { //tidy:order because only the sum counts
		bytes += len(name) + len(value)
	}
	return cmp.Or(
		procedure.CheckSize("queue_notes_max", len(notes), notesMax, "store the other notes under keys"),
		procedure.CheckSize("queue_notes_bytes_max", bytes, notesBytesMax, "store long notes under keys"),
	)
}

func checkPeek(req *flotillav1.PeekMessagesRequest) error {
	return cmp.Or(
		checkNamed(req),
		procedure.CheckSize("peek_messages_max", int(req.GetLimit()), peekMax, "receive them to see more"),
		procedure.Require(req.GetSkip() <= peekSkipMax, "skip", "must be at most 10,000"),
	)
}

func checkList(req *flotillav1.ListQueuesRequest) error {
	return cmp.Or(
		procedure.CheckSize("list_queues_max", int(req.GetLimit()), listMax, "paginate with `after`"),
		checkNameLength(req.GetAfter()),
		procedure.CheckSize("queue_name_bytes_max", len(req.GetPrefix()), nameBytesMax, "take a shorter one"),
	)
}

func checkRedrive(req *flotillav1.RedriveMessagesRequest) error {
	return cmp.Or(
		checkNamed(req),
		procedure.Require(req.GetTo() != req.GetQueue(), "to", "must be another queue"),
		checkNameLength(req.GetTo()),
		checkBatch(int(req.GetLimit())),
	)
}

func checkNumbered[R interface {
	named
	GetId() uint64
}](req R) error {
	return cmp.Or(checkNamed(req), procedure.Require(req.GetId() != 0, "id", "must be a message ID"))
}

func checkReschedule(req *flotillav1.RescheduleMessageRequest) error {
	return cmp.Or(
		checkNumbered(req),
		procedure.CheckDuration("delay", req.GetDelay(), 0, delayMax),
		procedure.Require(req.GetDelay() == nil || req.GetAt() == nil, "at", "and delay are two ways to say one thing: leave one out"),
		procedure.Require(req.GetAt() == nil || req.GetAt().CheckValid() == nil, "at", "must be a moment"),
	)
}

func checkRedriveOne(req *flotillav1.RedriveMessageRequest) error {
	return cmp.Or(checkNumbered(req), procedure.Require(req.GetTo() != req.GetQueue(), "to", "must be another queue"), checkNameLength(req.GetTo()))
}
