package queue

import (
	"cmp"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// A version lets a caller remember the settings and notes of a queue, and have the machine refuse what it decided by old ones.

// levelVersions is from which feature level on queues have versions and notes, and take large messages, runs and dates.
const levelVersions = 9

// levelSQSRules is the feature level from which sqs_rules and former_dedup_id take effect. Below it they are ignored, not rejected,
// so that the SQS port keeps serving during an upgrade.
const levelSQSRules = 10

// version is 0 if there is no such queue. It is a token, as a life is, so none comes twice.
func (q *queue) version() uint64 { return cmp.Or(q.GetVersion(), q.GetLife()) }

// checkAnyVersion refuses a request that names another version than the queue's; 0 is any.
func (q *queue) checkAnyVersion(named uint64) error {
	if named != 0 && named != q.version() && q.tx.Level() >= levelVersions {
		return q.otherVersion()
	}
	return nil
}

func (q *queue) otherVersion() error {
	return ErrVersionMismatch.With(refusal.Facts{"version": q.version()})
}

// nextVersion gives the queue another version, and other notes unless they are nil.
func (q *queue) nextVersion(notes *flotillav1.QueueNotes) error {
	if err := checkNotes(notes.GetNotes()); err != nil {
		return err
	}
	if q.GetLife() != 0 { // else it is about to get one
		q.Version = q.tx.NextToken()
	}
	switch {
	case len(notes.GetNotes()) > 0:
		q.Noted = true
		procedure.WriteRow(q.tx, notesKey(q.name), notes)
	case notes != nil:
		q.dropNotes()
	}
	return nil
}

func (q *queue) dropNotes() {
	if q.GetNoted() {
		q.Noted = false
		q.tx.DeleteRow(notesKey(q.name))
	}
}

// notes is nil if there are none.
func (q *queue) notes() *flotillav1.QueueNotes {
	if !q.GetNoted() {
		return nil
	}
	return procedure.ReadRow[flotillav1.QueueNotes](q.rows, notesKey(q.name))
}
