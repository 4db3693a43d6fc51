package machine

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"slices"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// dropNamespaceSlice performs one step of deleting a namespace. The first step deletes all rows that are stored under the
// namespace's ID. Each step also removes some of the namespace's rows from the tables that the whole shard shares. The
// namespace's state row remains, with its epoch and a deletion marker, because a delayed command would otherwise recreate the
// namespace. Its stored responses share rows with other namespaces, and are left to expire.
func (m *Machine) dropNamespaceSlice(b Batch, c *internalv1.Command, req *internalv1.DropNamespaceSlice) (proto.Message, error) {
	id := tenancy.NamespaceID(c.GetNamespaceId())
	if id == shardRows {
		return nil, &mvcc.InvalidError{Field: "namespace_id", Message: "must be set"}
	}
	ns, err := m.namespaces.get(b, id)
	if err != nil {
		return nil, err
	}

	left := req.GetMoved() && ns.move.GetStage() == stageLeft
	if c.GetEpoch() < ns.epoch || c.GetEpoch() == ns.epoch && ns.drop == nil && !left {
		return nil, &WrongEpochError{Epoch: ns.epoch}
	}
	if ns.drop == nil {
		rest := ns.clockStopped() || ns.asleep || ns.quarantined
		if rest && !m.predatesTimerSearchOnDrop() {
			// While the namespace was moving, asleep or quarantined, the search for due timers skipped its timers and went past
			// them. Restart that search from the beginning, so that this replica finds and deletes them. Otherwise only a
			// restarted replica would find them, and the replicas would diverge (R4).
			if err := m.findTimers(b); err != nil {
				return nil, err
			}
		}
		m.setMove(ns, nil)
		if err := m.beginDrop(b, ns, &internalv1.NamespaceDrop{Moved: req.GetMoved(), LeasesRest: rest}); err != nil {
			return nil, err
		}
	}

	if err := m.endQuarantine(b, ns); err != nil {
		return nil, err
	}
	ns.epoch = c.GetEpoch()
	m.namespaces.touch(ns)
	response := &internalv1.DropNamespaceSliceResponse{}
	budget := max(int(req.GetRowsMax()), 1)
	if response.Rows, err = m.dropRows(b, ns, budget); err != nil {
		return nil, err
	}
	response.More = !ns.drop.GetDone()
	return response, nil
}

// beginDrop deletes the namespace's own rows, and marks the namespace as dropped.
func (m *Machine) beginDrop(b Batch, ns *namespace, drop *internalv1.NamespaceDrop) error {
	ns.drop, ns.state, ns.ageBucket, ns.leases = drop, NewState(ns.id), 0, 0
	ns.wroteMS, ns.markedMS, ns.backups, ns.evictedUntilMS = 0, 0, nil, 0
	ns.keyLeases, ns.keepsLeases, ns.triggers = nil, false, 0
	ns.shortenedMS, ns.exemptBytes = 0, 0
	ns.byteMS, ns.accountedMS, ns.written = 0, 0, ns.state.Revision
	// Reset the fencing token to the value that a restarted replica gets when it loads the dropped namespace from its row (R4).
	_, ns.token = BeginsAt(ns.id)
	ns.historySeconds, ns.asleep, ns.sleeps, ns.lostUpTo, ns.invalidation = 0, false, 0, 0, nil
	if err := b.DropNamespace(ns.id); err != nil {
		return fmt.Errorf("drop a namespace: %w", err)
	}
	if err := listChanged(b, ns, 0); err != nil {
		return err
	}
	return m.unlistPurge(b, ns.id)
}

// dropRows removes a namespace's rows from the tables that the whole shard shares. It scans at most the given number of rows.
// Each call resumes where the previous call stopped, so that it does not step over rows that are already deleted.
func (m *Machine) dropRows(b Batch, ns *namespace, budget int) (removed uint64, err error) {
	if ns.drop.GetDone() {
		return 0, nil
	}
	names, err := leasesAfter(b, ns.id, ns.drop.GetLeaseId(), budget)
	if err != nil {
		return 0, err
	}

	for _, name := range names {
		if err := m.dropLease(b, name); err != nil {
			return 0, err
		}
		ns.drop.LeaseId = name.id
	}

	removed = uint64(len(names))
	for budget -= len(names); budget > 0 && ns.drop.GetAgeBucket() != noBucket; budget-- {
		next, found, err := m.dropAge(b, ns.id, ns.drop.GetAgeBucket())
		if err != nil {
			return 0, err
		}
		if found {
			removed++
		}
		switch {
		case next != 0:
			ns.drop.AgeBucket = next
		case ns.drop.GetMoved():
			ns.drop.AgeBucket = noBucket
		default: // the namespace was deleted, so its timers never fire and need not be removed here
			ns.drop = &internalv1.NamespaceDrop{Done: true}
			return removed, nil
		}
	}

	if ns.drop.GetAgeBucket() != noBucket || budget <= 0 {
		return removed, nil
	}
	timers, more, err := m.dropTimers(b, ns, budget)
	m.meter.Rows += int(timers)
	if err == nil && !more {
		ns.drop = &internalv1.NamespaceDrop{Done: true, Moved: true}
	}
	return removed + timers, err
}

// noBucket sorts after all age buckets.
const noBucket = math.MaxUint64

// dropTimers deletes a namespace's timers from the shard's timer table. It scans at most the given number of rows.
func (m *Machine) dropTimers(b Batch, ns *namespace, most int) (removed uint64, more bool, err error) {
	own, next, more, err := timersOf(b, ns.id, ns.drop.GetTimer(), most)
	if err != nil {
		return 0, false, err
	}
	ns.drop.Timer = next
	for _, key := range own {
		if m.belongsInIndex(key) { // the caller counts the timer's two rows as one
			m.meter.WrittenBytes += len(key)
		}
		if err := m.deleteTimer(b, key); err != nil {
			return 0, false, fmt.Errorf("drop a timer: %w", err)
		}
	}
	return uint64(len(own)), more, nil
}

// leasesAfter lists a namespace's leases in ID order, starting after the given lease ID. It returns at most the given number
// of leases.
func leasesAfter(b Batch, ns tenancy.NamespaceID, after int64, most int) (names []leaseName, err error) {
	keys, err := keysIn(b, TableLeases, shardRows, LeaseKey(ns, after+1), LeaseKey(ns+1, 0), most)
	for _, key := range keys {
		_, id, err := DecodeLeaseKey(key)
		if err != nil {
			return nil, err
		}
		names = append(names, leaseName{ns, id})
	}
	return names, err
}

// dropLease removes a lease without deleting its keys.
func (m *Machine) dropLease(b Batch, name leaseName) error {
	m.meter.Write(leaseKeyBytes)
	m.leases.remove(name)
	if err := b.DeleteRow(TableLeases, shardRows, LeaseKey(name.ns, name.id)); err != nil {
		return fmt.Errorf("drop a lease: %w", err)
	}
	return nil
}

// dropAge deletes the namespace's row in TableAges for one time bucket, if there is such a row. It returns the next bucket
// that may have a row for the namespace, or 0 if there is none.
func (m *Machine) dropAge(b Batch, ns tenancy.NamespaceID, bucket uint64) (next uint64, found bool, err error) {
	own := AppendAgeKey(nil, bucket, ns)
	// Start no earlier than backlog.oldest, because all rows before it are already deleted.
	from := slices.MaxFunc([][]byte{own, m.backlog.oldest.key()}, bytes.Compare)
	first, err := keysIn(b, TableAges, shardRows, from, nil, 1)
	if err != nil || len(first) == 0 {
		return 0, false, err
	}
	if bytes.Equal(from, m.backlog.oldest.key()) { // advance the bound, so that the next drop does not scan deleted rows
		if m.backlog.oldest, err = decodeAge(first[0]); err != nil {
			return 0, false, err
		}
	}
	next, found = max(binary.BigEndian.Uint64(first[0]), bucket+1), bytes.Equal(first[0], own)
	if found {
		if err := b.DeleteRow(TableAges, shardRows, own); err != nil {
			return 0, false, fmt.Errorf("drop an age row: %w", err)
		}
	}
	return next, found, nil
}
