package machine

import (
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// SkipLost is for a namespace that may have lost writes. It raises the namespace's revision and fencing token to at least the
// given minimum, so that the numbers of the lost writes are never reused. A restore does the same (B1). It is safe to call
// SkipLost more than once. Call Finish afterward to complete the batch.
//
// SkipLost does not go through the log, so it works at every feature level. The caller is responsible for keeping the replicas
// identical (R4): this replica must be the only one of its shard, and replicas that are added later must start from a snapshot.
func (m *Machine) SkipLost(b Batch, id tenancy.NamespaceID, floor uint64) error {
	ns, err := m.namespaces.get(b, id)
	if err != nil || ns.drop != nil || ns.move.GetStage() == stageComing { // an incoming namespace gets its counters on arrival
		return err
	}
	state := &ns.state
	// Start a new range of lost revisions, unless nothing was written since the last restore or SkipLost. In that case the two
	// revisions are equal, and the existing range is only extended.
	if state.Revision != state.RestoredRevision {
		// A namespace can record only one range of lost revisions, so the history before the previous range is compacted.
		state.BackupRevision, state.CompactRevision = state.Revision, max(state.CompactRevision, state.RestoredRevision)
	}
	state.Revision = max(state.Revision+restoreRaise, mvcc.Revision(floor))
	state.RestoredRevision = state.Revision
	ns.token = max(ns.token+restoreRaise, floor)
	if m.ShardLevel() >= LevelInvalidate {
		ns.lostUpTo = ns.token
	}
	ns.backups = nil // the next backup is a full one
	m.namespaces.touch(ns)
	if state.PurgedRevision != state.CompactRevision && !ns.quarantined {
		if err := m.listPurge(b, id); err != nil {
			return err
		}
	}
	return listChanged(b, ns, m.shard.GetMark())
}
