// Package trigger turns changes of keys into queue messages. It is a pure procedure.
//
// A trigger that has nothing to send is idle, and has no cursor. The state machine compares each write with the idle triggers
// (filter.go). The first match starts a cursor at that revision, and signals the shard's leader. The leader checks the triggers'
// credentials and the tenant's rates, and proposes batches (advance.go) until the triggers are idle again.
//
//	G1: a batch stores its messages and its cursors in one transaction, so a repeated batch sends nothing twice.
//	G2: compacted history is purged only after its unsent changes were saved in backlogs (backlog.go). A trigger whose backlog is
//	    full overflows instead. It sends nothing beyond its backlog until a caller accepts the gap.
//	G3: the reminder timer is set exactly while a trigger has changes that it may send. It repeats a lost signal.
//	G4: a change is selected by the settings that the trigger had when the change was made (earlier.go).
//
// A namespace has one row for all of its triggers, and one for the Filter. tenancy.TriggersMax limits their size. These rows and the
// backlogs are exempt from the storage quota, so that a trigger cannot fail a write.
package trigger
