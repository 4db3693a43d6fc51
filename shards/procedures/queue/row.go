package queue

import (
	"encoding/binary"
	"fmt"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// A queue has these rows:
//
//	1 | name                       -> internal.v1.QueueState
//	2 | name | 0xff | life (8 B)   -> the key at which the deletion of this purged generation continues
//	4 | name                       -> v1.QueueNotes
//	5 | name                       -> internal.v1.PushTargetRecord
//	6 | name                       -> internal.v1.PushAttempts that succeeded
//	7 | name                       -> internal.v1.PushAttempts that failed
//	8 | id (8 B)                   -> internal.v1.JobRecord, while its message exists
//	9 | name | 0xff | state | ^id  -> internal.v1.JobRecord afterwards; empty while a dead job has a message
//	10 | number (8 B)              -> internal.v1.JobBatch
//	11                             -> internal.v1.JobTotals
//	12 | name                      -> internal.v1.JobTotals of the queue's listed batches, see job_share.go
//	13 | name | 0xff | number (8 B) -> nothing; lists a batch
//	14 | ^size class (1 B) | name  -> nothing; orders the queues by their share of the finished jobs
//	15 | name                      -> v1.QueuePause, while the queue is paused
//	3 | name | 0xff | life (8 B) | ... is the prefix of a generation's contents:
//	    1 | priority (1 B) | group                       -> internal.v1.QueueLane
//	    2 | priority (1 B) | group | 0xff | place (8 B)  -> internal.v1.QueueMessage
//	    6 | due time in Unix ms (8 B) | id (8 B)         -> internal.v1.QueueMessage
//	    3 | due time on the shard clock (8 B) | id (8 B) -> internal.v1.QueueMessage, see before_level9.go
//	    4 | delivery (8 B)                               -> internal.v1.QueueDelivery
//	    5 | deduplication ID                             -> internal.v1.QueueDedup
//	    8 | unique key                                   -> internal.v1.QueueDedup
//	    7 | group                                        -> internal.v1.QueueRoom, while the group's token bucket is not full
//	    9                                                -> internal.v1.QueueDelivered, during a recount: the position reached
//	                                                        in a lane, and the number of in-flight messages before it
//	    10                                               -> the first orphaned delivery (8 B), if there is one: see lease.go
//	    10 | delivery (8 B)                              -> nothing; marks the delivery as orphaned
//	    11 | unique key                                  -> internal.v1.QueueDedup, see replacementStarted
//	    12 | source queue | 0xff | unique key            -> internal.v1.QueueDedup, see deadReplacementStored
//	    13 | ^size class (1 B) | priority (1 B) | group  -> nothing; orders the lanes by size, see group_index.go
//	    14 | group                                       -> internal.v1.QueueOverride, in a generation of their own: see override.go
//
// The names of timers and lease attachments also include the generation (life). Groups are UTF-8, like queue names.
const (
	stateRows    = 1
	removalRows  = 2
	contentRows  = 3
	notesRows    = 4
	targetRows   = 5
	successRows  = 6
	failureRows  = 7
	jobRows      = 8
	finishedRows = 9
	batchRows    = 10
	totalsRow    = 11
	shareRows    = 12
	listedRows   = 13
	rankRows     = 14
	pauseRows    = 15

	laneRows     = 1
	messageRows  = 2
	delayedRows  = 3
	deliveryRows = 4
	dedupRows    = 5
	momentRows   = 6
	groupRows    = 7
	uniqueRows   = 8
	recountRows  = 9
	orphanRows   = 10 // above deliveryRows, because a purge needs these rows to delete a delivery
	startedRows  = 11
	buriedRows   = 12
	sizeRows     = 13
	overrideRows = 14
)

func stateKey(name string) []byte { return append([]byte{stateRows}, name...) }

func notesKey(name string) []byte { return append([]byte{notesRows}, name...) }

func pauseKey(name string) []byte { return append([]byte{pauseRows}, name...) }

func jobKey(id uint64) []byte {
	return binary.BigEndian.AppendUint64(append(make([]byte, 0, 9), jobRows), id)
}

func finishedPrefix(name string, state flotillav1.JobState) []byte {
	return append(append(append(make([]byte, 0, len(name)+11), finishedRows), name...), procedure.NameEnd, byte(state))
}

// finishedKey inverts the ID, so that the newest jobs are listed first.
func finishedKey(name string, state flotillav1.JobState, id uint64) []byte {
	return binary.BigEndian.AppendUint64(finishedPrefix(name, state), ^id)
}

func batchKey(number uint64) []byte { return binary.BigEndian.AppendUint64([]byte{batchRows}, number) }

// locationOf returns the part of a message's key that follows the generation. spotOf parses it.
func (q *queue) locationOf(key []byte) []byte { return key[1+len(q.name)+1+8:] }

func (q *queue) pushKey(kind byte) []byte { return append([]byte{kind}, q.name...) }

func (q *queue) key(kind byte, more int) []byte {
	return append(procedure.NumberedKey(contentRows, q.name, q.GetLife(), 1+more), kind)
}

func (q *queue) laneKey(id laneID) []byte {
	return append(append(q.key(laneRows, 1+len(id.group)), byte(id.priority)), id.group...)
}

func (q *queue) messageKey(id laneID, place uint64) []byte {
	key := append(append(q.key(messageRows, 1+len(id.group)+9), byte(id.priority)), id.group...)
	return binary.BigEndian.AppendUint64(append(key, procedure.NameEnd), place)
}

func (q *queue) delayedKey(due moment, id uint64) []byte {
	kind := byte(delayedRows)
	if due.calendar {
		kind = momentRows
	}
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(q.key(kind, 16), due.ms), id)
}

func (q *queue) deliveryKey(number uint64) []byte {
	return binary.BigEndian.AppendUint64(q.key(deliveryRows, 8), number)
}

func (q *queue) dedupKey(id string) []byte { return append(q.key(dedupRows, len(id)), id...) }

func (q *queue) uniqueKey(key string) []byte { return append(q.key(uniqueRows, len(key)), key...) }

func (q *queue) startedKey(key string) []byte { return append(q.key(startedRows, len(key)), key...) }

func (q *queue) buriedKey(source, key string) []byte {
	return append(append(append(q.key(buriedRows, len(source)+1+len(key)), source...), procedure.NameEnd), key...)
}

func (q *queue) sizeKey(class uint32, id laneID) []byte {
	return append(append(q.key(sizeRows, 2+len(id.group)), ^byte(class), byte(id.priority)), id.group...)
}

func (q *queue) overrideKey(group string) []byte {
	return append(append(procedure.NumberedKey(contentRows, q.name, q.GetOverridesLife(), 1+len(group)), overrideRows), group...)
}

func (q *queue) recountKey() []byte { return q.key(recountRows, 0) }

func (q *queue) firstOrphanKey() []byte { return q.key(orphanRows, 0) }

func (q *queue) orphanKey(number uint64) []byte {
	return binary.BigEndian.AppendUint64(q.key(orphanRows, 8), number)
}

var errMessageMissing = fmt.Errorf("%w: a message is missing", procedure.ErrBadRow)

// readMessage reads a message that must exist. It calls procedure.Fail otherwise.
func (q *queue) readMessage(key []byte) *internalv1.QueueMessage {
	row, ok := q.rows.Row(key)
	if !ok {
		procedure.Fail(errMessageMissing)
	}
	return q.decodeMessage(row)
}
