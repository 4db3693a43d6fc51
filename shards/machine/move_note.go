package machine

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"

	"github.com/flotillakv/flotilla/tenancy"
)

// After the FOLLOW step of a move or backup, the shard records which of the namespace's rows change, in order:
//
//	TableChanges  namespace  number (8 B) -> table (1 B) | key
//
// Rows of shared tables are recorded with their full key. Versions and events are not recorded, because they can be read from the
// history, which is not purged in the meantime.
//
// The timers of an incoming namespace are paused. They are stored in the namespace's own rows, and use its own clock:
//
//	TableTimers   namespace  time (8 B) | procedure id (1 B) | name -> nothing

// restingTimerNameAt is the offset of the name in a paused timer's key.
const restingTimerNameAt = 9

var errBadTimer = errors.New("a timer's row is malformed")

func restingTimerKey(atMS uint64, procedure byte, name []byte) []byte {
	key := binary.BigEndian.AppendUint64(make([]byte, 0, restingTimerNameAt+len(name)), atMS)
	return append(append(key, procedure), name...)
}

// timerOf decodes the key of a paused timer.
func timerOf(key []byte) timer {
	return timer{atMS: binary.BigEndian.Uint64(key), procedure: key[restingTimerNameAt-1], name: key[restingTimerNameAt:]}
}

// isResting reports whether a namespace is paused by a move or a quarantine. If so, its leases do not expire and its timers do
// not fire.
func (m *Machine) isResting(rows Rows, id tenancy.NamespaceID) (bool, error) {
	if m.quarantineOf(id) != nil {
		return true, nil
	}
	if m.shard.GetMoving() == 0 {
		return false, nil
	}
	ns, err := m.namespaces.get(rows, id)
	return err == nil && ns.isElsewhere(), err
}

// restLeases pauses a namespace's leases by removing them from memory. Their rows are unchanged.
func (m *Machine) restLeases(b Batch, id tenancy.NamespaceID) error {
	names, err := leasesAfter(b, id, 0, math.MaxInt)
	for _, name := range names {
		m.meter.Read(leaseKeyBytes)
		m.leases.remove(name)
	}
	return err
}

// resumeLeases reloads a namespace's paused leases, with the time that they had left when its clock stopped.
func (m *Machine) resumeLeases(b Batch, ns *namespace) error {
	if ns.clockStopped() || ns.asleep || ns.quarantined {
		return nil
	}
	return eachLease(b, ns.id, func(id int64, l Lease) error {
		m.meter.Read(leaseKeyBytes)
		l.DeadlineMS -= uint64(ns.clockAhead)
		m.leases.add(leaseName{ns.id, id}, l)
		return nil
	})
}

// renewLeases reloads a namespace's paused leases, and resets them to their full TTLs.
func (m *Machine) renewLeases(b Batch, ns *namespace) error {
	// Collect the IDs first, because the rows cannot be written while the scan is open.
	var ids []int64
	if err := eachLease(b, ns.id, func(id int64, l Lease) error {
		l.DeadlineMS = m.deadline(l.TTLSeconds)
		m.leases.add(leaseName{ns.id, id}, l)
		ids = append(ids, id)
		return nil
	}); err != nil {
		return err
	}
	for _, id := range ids {
		m.meter.Write(leaseKeyBytes)
		if err := storeLease(b, ns, id, m.leases.find(leaseName{ns.id, id}).Lease); err != nil {
			return err
		}
	}
	return nil
}

// eachLease visits the stored leases of a namespace.
func eachLease(rows Rows, ns tenancy.NamespaceID, do func(id int64, l Lease) error) error {
	return eachRow(rows, TableLeases, shardRows, LeaseKey(ns, 0), LeaseKey(ns+1, 0), func(key, row []byte) error {
		l, err := DecodeLease(row)
		if err != nil {
			return err
		}
		return do(int64(binary.BigEndian.Uint64(key[8:])), l)
	})
}

// leaseClock returns how far a namespace's clock is ahead of the shard clock, and whether its leases are paused. A finished or
// aborted move leaves an unused copy of the namespace on one shard. While that copy is being dropped, its leases stay paused.
func (m *Machine) leaseClock(rows Rows, id tenancy.NamespaceID) (ahead int64, rests bool, err error) {
	if !m.shard.GetMoved() {
		return 0, false, nil
	}
	ns, err := m.namespaces.get(rows, id)
	if err != nil {
		return 0, false, err
	}
	return ns.clockAhead, ns.clockStopped() || ns.asleep || ns.quarantined || ns.drop.GetLeasesRest(), nil
}

// timersOf returns the keys of a namespace's timers. The timers of all namespaces are in one table that is sorted by time, so
// the whole table must be scanned, over several calls. Each call starts at the given key, and scans at most the given number
// of rows. It returns the key at which the next call continues.
func timersOf(b Batch, id tenancy.NamespaceID, from []byte, most int) (own [][]byte, next []byte, more bool, err error) {
	all, err := keysIn(b, TableTimers, shardRows, from, nil, most)
	for _, key := range all {
		if owner, _ := ownerOf(TableTimers, shardRows, key); owner == id {
			own = append(own, key)
		}
		next = append(bytes.Clone(key), 0)
	}
	return own, next, len(all) == most, err
}

// restTimers pauses some of the timers of a namespace that has left, and reports whether there may be more.
func (s *moveStep) restTimers() (more bool, err error) {
	own, next, more, err := timersOf(s.b, s.ns.id, s.ns.move.GetPlace(), exportedRowsMax)
	if err != nil {
		return false, err
	}
	s.ns.move.Place = next
	s.m.namespaces.touch(s.ns)
	for _, key := range own {
		s.m.meter.Write(len(key))
		s.m.countIndexRow(key)
		if err := s.m.deleteTimer(s.b, key); err != nil {
			return false, fmt.Errorf("have a timer rest: %w", err)
		}
		if err := s.b.SetRow(TableTimers, s.ns.id, restingKey(key, s.ns.clockAhead), nil); err != nil {
			return false, fmt.Errorf("have a timer rest: %w", err)
		}
	}
	return more, nil
}

// restingKey converts the key of an active timer to the key of a paused timer.
func restingKey(key []byte, clockAhead int64) []byte {
	at := binary.BigEndian.Uint64(key)
	if at < calendar {
		at += uint64(clockAhead)
	}
	return restingTimerKey(at, key[timerNameAt-1], key[timerNameAt:])
}

// ownerOf returns the namespace whose data a row belongs to. ok is false if the row is not part of any namespace's data.
func ownerOf(table Table, ns tenancy.NamespaceID, key []byte) (owner tenancy.NamespaceID, ok bool) {
	switch {
	case ns != shardRows: // timers in a namespace's own rows are paused, and are not exported
		return ns, table != TableState && table != TableChanges && table != TableTimers && table != TableHeads
	case table == TableLeases && len(key) == leaseKeyBytes:
		return tenancy.NamespaceID(binary.BigEndian.Uint64(key)), true
	case (table == TableTimers || table == TableAges) && len(key) >= 16:
		owner := tenancy.NamespaceID(binary.BigEndian.Uint64(key[8:]))
		return owner, owner != shardRows // a timer without a namespace belongs to the shard; see isSweep
	default:
		return 0, false
	}
}

// noting wraps a batch so that its writes are also recorded in TableChanges, for namespaces that are being moved or backed up.
func (m *Machine) noting(b Batch) Batch {
	if m.shard.GetMoving() == 0 {
		return b
	}
	if _, does := b.(notingBatch); does {
		return b
	}
	return notingBatch{b, m}
}

type notingBatch struct {
	Batch
	m *Machine
}

// SetRow implements Batch.
func (n notingBatch) SetRow(table Table, ns tenancy.NamespaceID, key, value []byte) error {
	if err := n.Batch.SetRow(table, ns, key, value); err != nil {
		return err //nolint:wrapcheck // the wrapper is transparent
	}
	return n.note(table, ns, key)
}

// DeleteRow implements Batch.
func (n notingBatch) DeleteRow(table Table, ns tenancy.NamespaceID, key []byte) error {
	if err := n.Batch.DeleteRow(table, ns, key); err != nil {
		return err //nolint:wrapcheck // the wrapper is transparent
	}
	return n.note(table, ns, key)
}

func (n notingBatch) note(table Table, of tenancy.NamespaceID, key []byte) error {
	owner, ok := ownerOf(table, of, key)
	if !ok {
		return nil
	}
	ns, err := n.m.namespaces.get(n.Batch, owner)
	if err != nil || !ns.tracks(table) {
		return err
	}
	number := binary.BigEndian.AppendUint64(nil, ns.move.GetChanges())
	ns.move.Changes++
	n.m.namespaces.touch(ns)
	if err := n.Batch.SetRow(TableChanges, owner, number, append([]byte{byte(table)}, key...)); err != nil {
		return fmt.Errorf("note a change: %w", err)
	}
	return nil
}

// tracks reports whether a move or a backup needs to know the namespace's changes to a table.
func (n *namespace) tracks(table Table) bool {
	switch backup := n.move.GetWithoutLeases(); table {
	case TableLeases:
		return n.isFollowed() && !backup
	case TableEvicted: // the writes of other namespaces can evict a response before the last part is exported
		return n.isFollowed() && !backup || n.move.GetStage() == stageLeft
	default:
		return n.isFollowed()
	}
}
