package queue

import (
	"google.golang.org/protobuf/proto"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// A Batch is like Send for many messages. It reads and writes the queue's state only once.
type Batch struct{ q *queue }

// NewBatch opens a queue. The transaction must not use the queue in another way until Save is called.
func NewBatch(tx procedure.Tx, name string) *Batch {
	q := (&session{tx: tx}).open(name)
	q.trusted, q.sending = true, true
	return &Batch{q}
}

// Messages returns the number of messages in the queue.
func (b *Batch) Messages() uint64 { return b.q.messages() }

// SpaceFor returns an upper bound for the rows and bytes that a message without a deduplication ID or unique key adds.
func (b *Batch) SpaceFor(m *flotillav1.NewMessage) (rows, bytes uint64) {
	const rowsMax, rowBytes = 8, 64 // allows for a new queue, a new group and a job's record
	return rowsMax, uint64(proto.Size(m) + rowsMax*(rowBytes+len(b.q.name)+2*len(m.GetGroup())))
}

// Send adds a message. If it returns an error, nothing was changed.
func (b *Batch) Send(m *flotillav1.NewMessage) error {
	_, err := b.q.send(m, nil)
	return err
}

// Save stores the queue.
func (b *Batch) Save() { b.q.others.save() }
