package machine

import (
	"bytes"
	"cmp"
	"fmt"
	"math"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// A key with a TTL owns a key lease. To clients it looks like any other lease, but it is stored only on disk and does not count toward
// leases_max. One timer per namespace expires all of them. See decision 0024, and the state table in key_lease_kind.go.
//
//	K1: a lease ID belongs to one life of one key, and is never issued again, even after a restore.
//	K2: a key lease that is not shared has one deadline row, whose time is not after its deadline. An extension leaves the row
//	    where it is, and the timer moves it later.

// endlessSeconds is the TTL of a key that has no TTL, but keeps its lease because messages wait for it. The lease ends with the key.
const endlessSeconds = LeaseTTLSecondsMax + 1

// keyLeaseFloor returns the ID above which key leases are issued at a wall clock time. The time keeps the IDs of a recreated
// namespace apart from earlier ones, as in B1. The high bit keeps them apart from dedicated leases, and from IDs that people choose.
func keyLeaseFloor(nowMS uint64) int64 { return 1<<61 + int64(min(nowMS, 1<<44)*restoreRaiseMS) }

// MayBeKeyLease reports whether an ID is in the range of key leases.
func MayBeKeyLease(id int64) bool {
	return id >= keyLeaseFloor(0) && id <= keyLeaseFloor(math.MaxUint64)
}

// ttlClock returns the clock that the deadlines of key leases use.
func (s *scope) ttlClock() uint64 { return TTLClock(s.ns.keyLeases, s.ns.clock(s.m)) }

// TTLClock returns a namespace's TTL clock, given the current value of its own clock.
func TTLClock(state *internalv1.KeyLeaseState, clockMS uint64) uint64 {
	return cmp.Or(state.GetPausedMs(), toTTLClock(state, clockMS))
}

// toTTLClock converts a time on the namespace's clock, and fromTTLClock converts it back.
func toTTLClock(state *internalv1.KeyLeaseState, ms uint64) uint64 {
	return uint64(max(int64(ms)+state.GetClockAheadMs(), 0))
}

func fromTTLClock(state *internalv1.KeyLeaseState, ms uint64) uint64 {
	return uint64(max(int64(ms)-state.GetClockAheadMs(), 0))
}

// pauseTTLs stops the TTL clock while clients cannot extend their keys.
func (s *scope) pauseTTLs() {
	if s.ns.keyLeases != nil && !s.ns.clockStopped() {
		s.ns.keyLeases.PausedMs = max(s.ttlClock(), 1)
	}
}

// resumeTTLs lets the TTL clock continue, unless it is running or must stay paused.
func (s *scope) resumeTTLs() error {
	state := s.ns.keyLeases
	if state.GetPausedMs() == 0 || s.ns.keepsLeases {
		return nil
	}
	state.ClockAheadMs, state.PausedMs = int64(state.GetPausedMs()-s.ns.clock(s.m)), 0
	return s.advanceKeyTimer()
}

// keyLeaseState returns the namespace's counters for a change.
func (s *scope) keyLeaseState() *internalv1.KeyLeaseState {
	if s.ns.keyLeases == nil {
		floor := keyLeaseFloor(s.m.Now())
		s.ns.keyLeases = &internalv1.KeyLeaseState{BaseId: floor, LastId: floor}
	}
	s.m.namespaces.touch(s.ns)
	return s.ns.keyLeases
}

// keyLease reads the row of a key lease. The row of a shared lease does not show its renewals.
func (s *scope) keyLease(id int64) (keyLease, error) {
	if s.ns.keyLeases.GetCount() == 0 {
		return keyLease{}, nil
	}
	l, err := readKeyLease(s.batch, s.id, id)
	s.m.meter.Read(keyLeaseKeyBytes + len(l.key))
	return l, err
}

// ownLease returns the lease that a key is attached to if the key owns it, with its current deadline. A dedicated lease from
// feature level 11 is returned as shared, but not stored.
func (s *scope) ownLease(key []byte, id int64) (l keyLease, err error) {
	if id == 0 {
		return l, nil
	}
	held := s.m.leases.find(leaseName{s.id, id})
	if held == nil || held.OfKey {
		l, err = s.keyLease(id)
	} else if isDedicated(id, key) {
		l = keyLease{key: key, shared: true}
	}
	if err != nil || !bytes.Equal(l.key, key) {
		return keyLease{}, err
	}
	if held != nil {
		l.Expiry = s.expiryOf(held)
	}
	return l, nil
}

// becomesOwnLease reports whether commitTTLs will attach a key to a lease.
func (s *scope) becomesOwnLease(key []byte, id int64) bool {
	picked := id > max(s.ns.keyLeases.GetLastId(), keyLeaseFloor(s.m.Now())) && id <= s.ttls.lastID
	return picked && s.m.leases.find(leaseName{s.id, id}) == nil || s.ttls.restored[string(key)] != nil
}

// saveKeyLease stores a lease, and updates the rows that list it.
func (s *scope) saveKeyLease(l *keyLease) error {
	state := s.keyLeaseState()
	if !l.stored {
		l.stored = true
		state.Count++
	}
	listedMS, emptied := l.listedMS, l.emptied
	if l.shared {
		listedMS = 0
	} else if listedMS == 0 || l.DeadlineMS < listedMS {
		listedMS = max(l.DeadlineMS, 1)
	}
	if l.shared || l.key != nil {
		emptied = 0
	} else if emptied == 0 {
		state.LastEmptied++
		emptied = state.GetLastEmptied()
	}
	if err := s.listKeyLease(l, listedMS, emptied); err != nil {
		return err
	}
	row := l.appendTo(s.m.memory.buffer(keyLeaseFieldsBytes + len(l.key)))
	s.m.meter.Write(len(row))
	if err := s.batch.SetRow(TableKeyLeases, s.id, keyLeaseKey(l.Lease), row); err != nil {
		return fmt.Errorf("store the lease of a key: %w", err)
	}
	return s.advanceKeyTimer()
}

// removeKeyLease deletes the rows of a lease, but not its key.
func (s *scope) removeKeyLease(l *keyLease) error {
	s.keyLeaseState().Count--
	s.m.meter.Write(keyLeaseKeyBytes)
	if err := s.batch.DeleteRow(TableKeyLeases, s.id, keyLeaseKey(l.Lease)); err != nil {
		return fmt.Errorf("remove the lease of a key: %w", err)
	}
	return s.listKeyLease(l, 0, 0)
}

// listKeyLease moves a lease's deadline row and empty row. 0 means no row.
func (s *scope) listKeyLease(l *keyLease, listedMS, emptied uint64) error {
	state := s.ns.keyLeases
	if first := state.GetFirstDeadlineMs(); listedMS != 0 && (first == 0 || listedMS < first) {
		state.FirstDeadlineMs = listedMS
	}
	state.Empty += min(emptied, 1) - min(l.emptied, 1)
	if err := s.moveListed(keyDeadlineRows, l.Lease, l.listedMS, listedMS); err != nil {
		return err
	}
	err := s.moveListed(emptyLeaseRows, l.Lease, l.emptied, emptied)
	l.listedMS, l.emptied = listedMS, emptied
	return err
}

func (s *scope) moveListed(kind byte, id int64, from, to uint64) (err error) {
	if from == to {
		return nil
	}
	s.m.meter.Write(listedKeyBytes)
	if from != 0 {
		err = s.batch.DeleteRow(TableKeyLeases, s.id, listedKey(kind, from, id))
	}
	if to != 0 && err == nil {
		err = s.batch.SetRow(TableKeyLeases, s.id, listedKey(kind, to, id), nil)
	}
	if err != nil {
		return fmt.Errorf("list the lease of a key: %w", err)
	}
	return nil
}

// leaveKeyLease records that a key was deleted or has changed its lease. It returns false if the lease is not a key lease or is
// shared, so that the key must also be detached from an ordinary lease.
func (s *scope) leaveKeyLease(key []byte, id int64) (done bool, err error) {
	l, err := s.keyLease(id)
	if err != nil || !bytes.Equal(l.key, key) {
		return false, err
	}
	if l.key = nil; l.TTLSeconds == endlessSeconds {
		l.TTLSeconds, l.DeadlineMS = 1, s.ttlClock()
		return !l.shared, s.saveDeadline(&l)
	}
	return !l.shared, s.saveKeyLease(&l)
}

// noteExtension records that the current deadline was set without a write of the key.
func (l *keyLease) noteExtension(at mvcc.Revision) {
	if l.TTLSeconds == endlessSeconds {
		return
	}
	if l.extendedAt = uint64(at); l.DeadlineMS > l.extended.DeadlineMS {
		l.extended = l.Expiry
	}
}

// checkRenewedBytes rejects a renewal that would rewrite too many long keys, which are stored in the rows of their leases.
func (m *Machine) checkRenewedBytes(b Batch, ns *namespace, ids []int64) error {
	if len(ids)*mvcc.HardLimits.KeyBytesMax <= leaseBytesMax {
		return nil
	}
	s, size := m.alone(b, ns), 0
	for _, id := range ids {
		if m.leases.find(leaseName{ns.id, id}) != nil {
			continue
		}
		l, err := s.keyLease(id)
		if err != nil {
			return err
		}
		if size += len(l.key); size > leaseBytesMax {
			return &mvcc.TooLargeError{Limit: "lease_bytes_max", Value: uint64(size), Max: leaseBytesMax}
		}
	}
	return nil
}

// renewKeyLease is Machine.renew for a lease that is not in memory.
func (s *scope) renewKeyLease(id int64) (ttlSeconds int64, err error) {
	l, err := s.keyLease(id)
	if err != nil || !l.stored {
		return 0, err
	}
	l.Expiry = s.expiryFromNow(id, l.TTLSeconds)
	l.noteExtension(s.ns.state.Revision)
	if !s.m.predatesTotals() { // the row contains the key, which the request did not send
		s.m.meter.RewrittenBytes += len(l.key)
	}
	if err := s.saveKeyLease(&l); err != nil {
		return 0, err
	}
	return int64(l.TTLSeconds), listChanged(s.batch, s.ns, s.m.shard.GetMark()) // a restore keeps this deadline, so backups need it
}

// writableKeyLease is checkWritable for a lease that is not in memory. It fails with mvcc.ErrLeaseNotFound if there is no such lease.
func (s *scope) writableKeyLease(id int64) (keyLease, error) {
	l, err := s.keyLease(id)
	switch {
	case err != nil:
	case !l.stored:
		err = mvcc.ErrLeaseNotFound
	case l.key != nil && !s.writable.everything() && !s.writable.has(l.key):
		err = &tenancy.LeaseKeysError{Action: tenancy.ActionWrite}
	}
	return l, err
}

// revokeKeyLease is revokeLease for a lease that is not in memory.
func (s *scope) revokeKeyLease(id int64) (*flotillav1.RevokeLeaseResponse, error) {
	l, err := s.writableKeyLease(id)
	if err != nil {
		return nil, err
	}
	deleted, err := s.endKeyLeases(l)
	return &flotillav1.RevokeLeaseResponse{Revision: uint64(s.ns.state.Revision), Deleted: uint64(deleted)}, err
}

// endKeyLeases removes leases that are not shared, and deletes their keys at one revision.
func (s *scope) endKeyLeases(leases ...keyLease) (deleted int, err error) {
	keys := make([][]byte, 0, len(leases))
	for i := range leases {
		if err := s.removeKeyLease(&leases[i]); err != nil {
			return 0, err
		}
		if key := leases[i].key; key != nil {
			keys = append(keys, key)
		}
	}
	s.endsKeyLeases = true
	defer func() { s.endsKeyLeases = false }()
	return s.removeAttached(0, attachment{keys: keys})
}
