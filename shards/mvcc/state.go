package mvcc

// State holds the counters of a namespace. The caller loads and stores it. A rejected request leaves it unchanged.
//
// Invariants: 1 <= Revision, and PurgedRevision <= CompactRevision <= Revision.
type State struct {
	// Revision is the revision of the last write, 1 in an empty namespace.
	Revision Revision
	// CompactRevision is the oldest readable revision, 0 while nothing was
	// compacted.
	CompactRevision Revision
	// PurgedRevision is the revision that purging has reached. See Purge.
	PurgedRevision Revision
	// PurgeCursor is the event at which PurgeWithin stopped. It is always safe to reset it to zero.
	PurgeCursor EventPosition
	// DeletionsFrom is the first revision whose purged deletions are recorded, or 0 if none are. See RememberDeletions.
	DeletionsFrom Revision
	// Keys is the number of keys, plus the rows that are stored outside the key space. See Transaction.Hold.
	Keys uint64
	// LiveBytes is the total size of the keys and their newest values, plus the rows outside the key space.
	LiveBytes uint64
	// BackupRevision is the revision of the backup that the namespace was restored from, and RestoredRevision is the revision at
	// which it resumed. Both are 0 if it was never restored. The revisions in between were lost, and cannot be read.
	BackupRevision, RestoredRevision Revision
	// History counts the space that compaction can free.
	History HistoryCount
}

// EventPosition identifies an event in a namespace's history.
type EventPosition struct {
	Revision Revision
	// Sub is the event's position within its revision.
	Sub uint32
}

// NewState is the state of a namespace that was never written.
func NewState() State { return State{Revision: 1} }

// readable resolves a request's revision, in which 0 means the newest. It rejects a revision that is compacted, lost or in the
// future.
func (st *State) readable(requested uint64, newest Revision) (Revision, error) {
	at := Revision(requested)
	switch {
	case at == NoRevision:
		return newest, nil
	case at > st.Revision:
		return 0, &FutureRevisionError{Revision: st.Revision}
	case at < st.CompactRevision:
		return 0, &CompactedError{CompactRevision: st.CompactRevision}
	case at > st.BackupRevision && at < st.RestoredRevision:
		return 0, &CompactedError{CompactRevision: st.RestoredRevision}
	}
	return at, nil
}

// counters is a change to a State's Keys, LiveBytes and History.
type counters struct {
	keys    int64
	bytes   int64
	history int64
	// keyBytes is the part of bytes that is in keys.
	keyBytes int64
}

// created counts a new key.
func (c *counters) created(key []byte, valueBytes int) {
	c.keys++
	c.keyBytes += int64(len(key))
	c.bytes += int64(len(key) + valueBytes)
}

// removed counts a deleted or replaced version, which becomes history.
func (c *counters) removed(key []byte, valueBytes int) {
	c.keys--
	c.keyBytes -= int64(len(key))
	c.bytes -= int64(len(key) + valueBytes)
	c.history += int64(rowBytes(key, valueBytes))
}

// add counts another change.
func (c *counters) add(other counters) {
	c.keys += other.keys
	c.bytes += other.bytes
	c.history += other.history
	c.keyBytes += other.keyBytes
}

// apply adds the change to the counters in st, and sets st's revision. A negative change wraps around when it is converted to
// uint64, so adding it has the effect of a subtraction.
func (c counters) apply(st *State, revision Revision) {
	st.Revision = revision
	st.Keys += uint64(c.keys)
	st.LiveBytes += uint64(c.bytes)
	st.History.add(c.history)
	st.History.addKeys(c.keyBytes)
}
