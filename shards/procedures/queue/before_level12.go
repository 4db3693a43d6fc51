package queue

import (
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// predatesJobs reports whether messages are neither tracked nor replaced, and results and progress are ignored.
func predatesJobs(tx procedure.Tx) bool { return tx.Level() < 12 }

// predatesReencryption reports whether PUSH_CHANGE_REENCRYPT is unknown.
func predatesReencryption(tx procedure.Tx) bool { return tx.Level() < 12 }

// These limits take the place of counted work. See procedure.PredatesWorkLimits.
const (
	oldItemsMax       = 256
	oldRemovalsMax    = 512
	oldBuriedBytesMax = 8 << 20
)

func (q *queue) oldReceiveDone(items, limit int) bool {
	return q.buried >= oldBuriedBytesMax || items >= limit+oldItemsMax
}

// countBuried counts a message that a receive dead-letters, for oldReceiveDone.
func (q *queue) countBuried(m *internalv1.QueueMessage) {
	if procedure.PredatesWorkLimits(q.tx) && !predatesSQSRules(q.tx) {
		q.buried += proto.Size(m)
	}
}

// removalDone is sliceDone for the rows of a purged generation, which had a limit of their own.
func (q *queue) removalDone(items int) bool {
	if procedure.PredatesWorkLimits(q.tx) {
		return items == oldRemovalsMax
	}
	return q.sliceDone(items)
}

// addRow is procedure.AddRow, except that older levels look the row up first.
func (q *queue) addRow(key []byte, m proto.Message) {
	if procedure.PredatesWorkLimits(q.tx) {
		procedure.WriteRow(q.tx, key, m)
	} else {
		procedure.AddRow(q.tx, key, m)
	}
}
