// Package trigger turns changes of keys into queue messages. It is a pure procedure.
//
// A trigger that has nothing to send is idle, and has no cursor. The state machine compares each write with the idle triggers
// (filter.go). The first match starts a cursor at that revision, and signals the shard's leader. The leader checks the triggers'
// credentials and the tenant's rates, and proposes batches (advance.go) until the triggers are idle again.
//
//	G1: a batch stores its messages and its cursors in one transaction, so a repeated batch sends nothing twice.
//	G2: a batch reads only history that a watch could read, so its result does not depend on how far purging has come.
//	G3: the reminder timer is set exactly while a trigger has a cursor and is not paused. It repeats a lost signal.
//
// A namespace has two rows: all of its triggers, and the Filter. tenancy.TriggersMax limits their size. They are exempt from the
// storage quota, so that starting a cursor cannot fail a write.
package trigger
