package queue

import (
	"cmp"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// A queue's version changes whenever its settings or notes are set, which lets a caller cache them. The caller sends the cached
// version with its requests, and the state machine rejects a request whose version is out of date.

// version returns the queue's version, or 0 if the queue does not exist. Versions and generation numbers (Life) come from the
// namespace's token counter, so they never repeat.
func (q *queue) version() uint64 { return cmp.Or(q.GetVersion(), q.GetLife()) }

// checkAnyVersion returns an error if the version that a request expects differs from the queue's current version. An expected
// version of 0 matches any version.
func (q *queue) checkAnyVersion(named uint64) error {
	if named != 0 && named != q.version() && !predatesVersions(q.tx) {
		return q.otherVersion()
	}
	return nil
}

func (q *queue) otherVersion() error {
	return ErrVersionMismatch.With(refusal.Metadata{"version": q.version()})
}

// nextVersion assigns a new version to the queue. It also replaces the notes, unless notes is nil.
func (q *queue) nextVersion(notes *flotillav1.QueueNotes) error {
	if err := checkNotes(notes.GetNotes()); err != nil {
		return err
	}
	// Only an existing queue needs a new token. A new queue gets a fresh generation number (Life) when it is first changed, and
	// the version method falls back to that number.
	if q.GetLife() != 0 {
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

// notes returns the queue's notes, or nil if it has none.
func (q *queue) notes() *flotillav1.QueueNotes {
	if !q.GetNoted() {
		return nil
	}
	return procedure.ReadRow[flotillav1.QueueNotes](q.rows, notesKey(q.name))
}
