package machine

import (
	"bytes"
	"encoding/binary"
	"slices"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// Unlike a rewind, a restore has no live namespace to compare with, so any token or receipt in the backup may have become stale.
//
// B4: no fencing token or receipt from before a restore is valid after it, and no version or run number is issued twice.
//
// The INVALIDATE step runs before the namespace gets its name. It visits the rows of the procedures, the objects that are
// attached to leases, and then the keys of etcd locks. Its cursor is stored as the position of the move, so a late repetition cannot invalidate anything new. The same
// work follows a loss of writes: see skip_lost.go.

// The first byte of the cursor. The rest is the next key.
const (
	rewinding = iota // the cursor of an unfinished rewind, which starts with a time
	invalidatingRows
	invalidatingHeld
	invalidated
	// These two come before invalidated.
	reservingEtcdLocks
	endingEtcdSessions
)

// phaseAfter returns the first byte of the cursor for the next phase.
func (m *Machine) phaseAfter(phase byte) byte {
	switch {
	case phase == invalidatingHeld && !m.predatesHolders():
		return reservingEtcdLocks
	case phase == endingEtcdSessions:
		return invalidated
	default:
		return phase + 1
	}
}

// invalidate applies one slice of the INVALIDATE step.
func (s *moveStep) invalidate() error {
	if s.m.predatesInvalidation() {
		s.response.NotYet = true
		return nil
	}
	if s.ns.stage() != stageSettling || !sameEpoch(s) {
		return notNow("the namespace is not a complete restore")
	}
	cursor := s.ns.move.GetPlace()
	if len(cursor) == 0 || cursor[0] == rewinding {
		// Versions and runs are no more frequent than tokens, so B1 holds for them too.
		cursor, s.ns.lostUpTo = []byte{invalidatingRows}, s.ns.token
		s.ns.keepsLeases = s.req.GetKeepLeases() && s.ns.leases+s.ns.keyLeases.GetCount() > 0
		if s.ns.keepsLeases {
			s.m.alone(s.b, s.ns).pauseTTLs()
		}
	}
	cursor, err := s.m.invalidateFrom(s.b, s.ns, cursor)
	if err != nil {
		return err
	}
	s.ns.move.Place, s.response.More = cursor, cursor[0] != invalidated
	return nil
}

// invalidateFrom does as much of an invalidation as fits into the command, and returns the cursor at which it continues.
func (m *Machine) invalidateFrom(b Batch, ns *namespace, cursor []byte) ([]byte, error) {
	before := ns.state
	for cursor[0] != invalidated && !m.backgroundDone() {
		table, visit := TableProcedures, (*scope).invalidateRow
		switch cursor[0] {
		case invalidatingHeld:
			table, visit = TableLeaseHeld, (*scope).invalidateHeld
		case reservingEtcdLocks:
			table, visit = TableLeaseKeys, (*scope).reserveEtcdLock
		case endingEtcdSessions:
			table, visit = TableLeaseKeys, (*scope).endEtcdSession
		}
		keys, err := keysIn(b, table, ns.id, cursor[1:], nil, 1)
		if err != nil {
			return nil, err
		}
		if len(keys) == 0 {
			cursor = []byte{m.phaseAfter(cursor[0])}
			continue
		}
		m.meter.Read(len(keys[0]))
		next, err := visit(m.alone(b, ns), keys[0])
		if err != nil {
			return nil, err
		}
		if bytes.Compare(next, keys[0]) <= 0 {
			next = append(bytes.Clone(keys[0]), 0)
		}
		cursor = append([]byte{cursor[0]}, next...)
	}
	return cursor, m.changed(b, ns, before, ns.historySeconds)
}

// invalidateRow handles a row of TableProcedures. It may return a key to which the scan can skip.
func (s *scope) invalidateRow(key []byte) (skipTo []byte, err error) {
	if len(key) < 2 {
		return nil, nil
	}
	skipTo = []byte{key[0] + 1}
	_, err = s.reconcileIn(key[0], func(of *procedure.Procedure, tx procedureTx) {
		if of.RestoredRow != nil {
			skipTo = append([]byte{of.ID}, of.RestoredRow(tx, key[1:])...)
		}
	})
	return skipTo, err
}

// invalidateHeld handles a row of TableLeaseHeld. It ends a lease that has nothing else left, so that a former holder also learns of
// the loss from its next renewal.
func (s *scope) invalidateHeld(row []byte) (skipTo []byte, err error) {
	if len(row) <= leaseIDBytes {
		return nil, nil
	}
	id, name := int64(binary.BigEndian.Uint64(row)), AttachedKey(row)
	lease := s.m.leases.find(leaseName{s.id, id})
	if lease == nil {
		return nil, nil
	}
	_, err = s.reconcileIn(name[0], func(of *procedure.Procedure, tx procedureTx) {
		if of.RestoredHeld != nil {
			tx.DetachFromLease(id, name[1:])
			of.RestoredHeld(tx, name[1:], lease.TTLSeconds*1000+leaseGraceMS)
		}
	})
	if lease = s.m.leases.find(leaseName{s.id, id}); err == nil && lease != nil && lease.attached() == 0 {
		_, err = s.endStaleLease(id)
	}
	return nil, err
}

// reservedSuffix is appended to the key of an etcd lock to name the key that reserves it.
const reservedSuffix = "-reserved"

// etcdSession returns the lease in a row of TableLeaseKeys, if the row's key is an etcd lock.
func (s *scope) etcdSession(row []byte) (id int64, ttlSeconds uint64, ok bool) {
	if len(row) <= leaseIDBytes {
		return 0, 0, false
	}
	id = int64(binary.BigEndian.Uint64(row))
	lease := s.m.leases.find(leaseName{s.id, id})
	if lease == nil || !isEtcdLock(AttachedKey(row), id) {
		return 0, 0, false
	}
	return id, lease.TTLSeconds, true
}

// reserveEtcdLock keeps an etcd lock taken for one TTL, because a holder that the shard has forgotten may still be running. It copies
// the key to a lease that nobody renews.
func (s *scope) reserveEtcdLock(row []byte) (skipTo []byte, err error) {
	if s.ns.asleep && len(row) > leaseIDBytes && isEtcdLock(AttachedKey(row), int64(binary.BigEndian.Uint64(row))) {
		if err := s.m.wakeUp(s.batch, s.ns); err != nil { // loads its leases
			return nil, err
		}
	}
	_, ttlSeconds, ok := s.etcdSession(row)
	key := slices.Concat(AttachedKey(row), []byte(reservedSuffix))
	if !ok || len(key) > mvcc.HardLimits.KeyBytesMax {
		return nil, nil
	}
	found, err := mvcc.Get(s.keySpace(), &s.ns.state, &flotillav1.GetRequest{Key: AttachedKey(row)})
	if err != nil {
		return nil, err
	}
	put := &flotillav1.PutRequest{Key: key, Value: found.GetKv().GetValue(), Lease: s.pickLeaseID()}
	if err := s.addLease(put.GetLease(), ttlSeconds); err != nil {
		return nil, err
	}
	if _, err := mvcc.PutCreatedAt(s.keySpace(), &s.ns.state, s, put, mvcc.Revision(found.GetKv().GetCreateRevision())); err != nil {
		return nil, err
	}
	return nil, s.commitTTLs()
}

// endEtcdSession revokes the lease of an etcd lock. Its client may have unlocked in a lost write, and would otherwise keep the lock
// for as long as it runs, without knowing.
func (s *scope) endEtcdSession(row []byte) (skipTo []byte, err error) {
	if id, _, ok := s.etcdSession(row); ok {
		_, err = s.endStaleLease(id)
	}
	return nil, err
}

// LostUpTo implements procedure.Tx.
func (t procedureTx) LostUpTo() uint64 { return t.s.ns.lostUpTo }
