package machine

import (
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// A shard may have lost acknowledged writes after `flotilla recover`, or after its nodes have started from copied data directories.
// Its namespaces are then in the same position as a restored backup, so the SkipLost command gives them B1 and B4. Unlike a
// restore, it pauses nothing.
//
// A recovery uses the command at every feature level. It has the shard's only replica, and compacts the log afterwards, so that no
// other replica applies the command. Below feature level 13, a finished command therefore leaves no field that older versions lack.

// LostUpTo returns the floor of the last SkipLost that has covered all of the shard's namespaces, or 0.
func (m *Machine) LostUpTo() uint64 { return m.shard.GetLostUpTo() }

// skipLost applies a SkipLost command to as many of its namespaces as fit into the command.
func (m *Machine) skipLost(b Batch, req *internalv1.SkipLost) (proto.Message, error) {
	if req.GetFloor() <= m.LostUpTo() { // a late repetition must not invalidate new tokens
		return &internalv1.SkipLostResponse{Finished: uint32(len(req.GetNamespaceIds()))}, nil
	}
	response := &internalv1.SkipLostResponse{}
	for _, id := range req.GetNamespaceIds() {
		if m.backgroundDone() {
			return response, nil
		}
		m.maintained = tenancy.NamespaceID(id)
		if finished, err := m.skipLostIn(b, tenancy.NamespaceID(id), req.GetFloor()); err != nil || !finished {
			return response, err
		}
		m.maintained = 0
		response.Finished++
	}
	if req.GetLast() && !m.predatesRecordedSkips() {
		m.shard.LostUpTo = req.GetFloor()
	}
	return response, nil
}

func (m *Machine) skipLostIn(b Batch, id tenancy.NamespaceID, floor uint64) (finished bool, err error) {
	if id == shardRows {
		return true, nil
	}
	ns, err := m.namespaces.get(b, id)
	if err != nil || ns.drop != nil || ns.move.GetStage() == stageComing { // an incoming namespace gets its counters on arrival
		return true, err
	}
	m.meter.Write(len(namespaceKey(id)))
	if ns.lostUpTo < floor {
		if err := m.raiseCounters(b, ns, floor); err != nil {
			return false, err
		}
	}
	if ns.quarantined || ns.clockStopped() { // its leases are not loaded, so finishInvalidation does the rest
		if m.predatesRecordedSkips() {
			ns.invalidation = nil
		}
		return true, nil
	}
	err = m.continueInvalidation(b, ns)
	return len(ns.invalidation) == 0, err
}

// raiseCounters raises a namespace's revision and fencing token to at least floor, so that the numbers of the lost writes are never
// reused. It also starts the invalidation.
func (m *Machine) raiseCounters(b Batch, ns *namespace, floor uint64) error {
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
	if ids := ns.keyLeases; ids != nil { // K1: a restore has left them ahead of the clock
		ids.LastId = max(ids.GetLastId()+restoreRaise, keyLeaseFloor(floor/RevisionsPerMS))
	}
	if !m.predatesInvalidation() {
		ns.lostUpTo, ns.invalidation = ns.token, []byte{invalidatingRows}
	}
	ns.backups = nil     // the next backup is a full one
	ns.fellAsleep = true // ends the namespace's watches, which may have seen lost revisions
	m.namespaces.touch(ns)
	if state.PurgedRevision != state.CompactRevision && !ns.quarantined {
		if err := m.listPurge(b, ns.id); err != nil {
			return err
		}
	}
	return listChanged(b, ns, m.shard.GetMark())
}

// continueInvalidation applies the next slice of a namespace's invalidation, if it has one.
func (m *Machine) continueInvalidation(b Batch, ns *namespace) error {
	if len(ns.invalidation) == 0 {
		return nil
	}
	if ns.asleep { // its leases must be loaded if anything is to be detached from them
		held, err := keysIn(b, TableLeaseHeld, ns.id, nil, nil, 1)
		if err == nil && len(held) > 0 {
			err = m.wakeUp(b, ns)
		}
		if err != nil {
			return err
		}
	}
	cursor, err := m.invalidateFrom(b, ns, ns.invalidation)
	if err != nil {
		return err
	}
	if ns.invalidation = cursor; cursor[0] == invalidated {
		ns.invalidation = nil
	}
	return nil
}

// finishInvalidation runs before a command of a namespace that was moving or quarantined during SkipLost. If the invalidation needs
// more than one slice, the command is rejected with an error that makes the gateway retry it.
func (m *Machine) finishInvalidation(b Batch, ns *namespace) error {
	if err := m.continueInvalidation(b, ns); err != nil || len(ns.invalidation) == 0 {
		return err
	}
	return &WrongEpochError{Epoch: ns.epoch}
}
