package machine

import (
	"bytes"
	"fmt"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// A rewind gives each key with a TTL the deadline that its restored version was written with. Extensions are not writes, so it does
// not undo them. The catalog drives these steps:
//
//  1. It reads the deadlines from the history (listExpiries), and writes the keys of the copy with them (planRestored).
//  2. It advances the copy's TTL clock to the present (advanceTTLClock).
//  3. It compares the leases with the live namespace. A key whose life has ended there gets a new lease (reconcileKeyLease, B3).
//  4. It has the keys deleted whose deadlines have passed, before any client can see them.

// listExpiries returns the expiry that keys with a TTL had at a revision.
func listExpiries(from Stored, id tenancy.NamespaceID, req *internalv1.ExportNamespace) (*internalv1.ExportNamespaceResponse, error) {
	response := &internalv1.ExportNamespaceResponse{}
	for _, key := range req.GetExpiryKeys() {
		v, mod, err := versionAt(from.Namespace(id), key, mvcc.Revision(req.GetExpiryRevision()))
		if err != nil {
			return nil, err
		}
		l, err := readKeyLease(from, id, v.Lease)
		if err != nil {
			return nil, err
		}
		expiry := mvcc.Expiry{Lease: v.Lease, TTLSeconds: v.TTLSeconds, DeadlineMS: v.DeadlineMS}
		if v.TTLSeconds == 0 {
			if !l.stored || !isDedicated(v.Lease, key) {
				continue
			}
			expiry = l.Expiry // feature level 11 did not record deadlines
		}
		expiry = l.withExtensions(expiry, uint64(mod))
		response.Expiries = append(response.Expiries, &internalv1.KeyExpiry{
			Key: key, ModRevision: uint64(mod), Lease: v.Lease,
			TtlSeconds: expiry.TTLSeconds, DeadlineMs: expiry.DeadlineMS, ExtendedMs: l.extended.DeadlineMS,
		})
	}
	return response, nil
}

// versionAt returns the zero version for a key that did not exist. The value is valid until the next read.
func versionAt(keys mvcc.Reader, key []byte, at mvcc.Revision) (v mvcc.Version, mod mvcc.Revision, err error) {
	mod, stored, ok, err := keys.Version(key, at)
	if err == nil && ok {
		v, err = mvcc.DecodeVersion(stored)
	}
	if err != nil {
		err = fmt.Errorf("read the deadline of a key: %w", err)
	}
	return v, mod, err
}

// withExtensions returns the expiry of the version with the given revision, including the extensions since it was written.
func (l *keyLease) withExtensions(written mvcc.Expiry, mod uint64) mvcc.Expiry {
	if l.extendedAt >= mod && l.extended.DeadlineMS > written.DeadlineMS {
		return l.extended
	}
	return written
}

// restoreExpiries makes the scope's puts of these keys use the given leases and deadlines. A lease ID of 0 asks for a new lease.
func (s *scope) restoreExpiries(expiries ...*internalv1.KeyExpiry) {
	if len(expiries) > 0 {
		s.ttls.restored = make(map[string]*internalv1.KeyExpiry, len(expiries))
	}
	for _, e := range expiries {
		s.ttls.restored[string(e.GetKey())] = e
	}
}

func (s *scope) planRestored(current int64, e *internalv1.KeyExpiry) (mvcc.Expiry, error) {
	l, err := s.keyLease(e.GetLease())
	if err != nil {
		return mvcc.Expiry{}, err
	}
	written := mvcc.Expiry{Lease: e.GetLease(), TTLSeconds: e.GetTtlSeconds(), DeadlineMS: e.GetDeadlineMs()}
	plan := ttlPlan{Expiry: l.withExtensions(written, e.GetModRevision()), key: e.GetKey(), attaches: current != e.GetLease(), restored: e}
	_, others, err := s.affectedBy(l, plan.TTLSeconds)
	if err != nil {
		return mvcc.Expiry{}, err
	}
	if plan.Lease == 0 || others {
		plan.Lease, plan.created = s.pickLeaseID(), true
	}
	own, err := s.ownLease(e.GetKey(), current)
	if own.shared && current != plan.Lease {
		s.ttls.handovers = append(s.ttls.handovers, handover{current, plan.Lease})
	}
	s.ttls.plans = append(s.ttls.plans, plan)
	return plan.Expiry, err
}

// saveRestored is like saveKeyLease. A shared lease restarts with its full TTL, like all leases whose holders must reconnect.
func (s *scope) saveRestored(l *keyLease) error {
	if err := s.saveKeyLease(l); err != nil || !l.shared {
		return err
	}
	return s.setSharedDeadline(s.expiryFromNow(l.Lease, l.TTLSeconds))
}

// noteRestored records what the source of a restored key knew, which may be a later backup than the copy's.
func (s *scope) noteRestored(l *keyLease, e *internalv1.KeyExpiry) {
	if e.GetExtendedMs() > l.extended.DeadlineMS { // keeps reconcileKeyLease from applying an extension of an earlier version
		l.extended.TTLSeconds, l.extended.DeadlineMS = l.TTLSeconds, e.GetExtendedMs()
	}
	if state := s.ns.keyLeases; l.Lease > state.GetLastId() && !isDedicated(l.Lease, l.key) { // K1, if the wall clock is behind
		state.BaseId, state.LastId = l.Lease, l.Lease
	}
}

// advanceTTLClock applies the fields ttl_clock_ms and expire_keys of a RECONCILE step.
func (s *moveStep) advanceTTLClock() error {
	keys, to := s.m.expiring(s.b, s.ns), s.req.GetTtlClockMs()
	if to == 0 {
		return nil
	}
	state := keys.keyLeaseState()
	state.ClockAheadMs += int64(to - min(to, keys.ttlClock()))
	for s.req.GetExpireKeys() && state.GetFirstDeadlineMs() != 0 && state.GetFirstDeadlineMs() <= to {
		if s.response.More = s.m.backgroundDone(); s.response.GetMore() {
			break
		}
		if _, err := keys.expireKeyLeases(to); err != nil {
			return err
		}
	}
	return keys.advanceKeyTimer()
}

// These are the positions of the numbers in the issued row of a key lease.
const (
	issuedOwned = iota // 1 if the lease still has its key
	issuedExtendedMS
	issuedExtendedSeconds
	issuedKeyLeaseNumbers
)

func (p *issuedPage) ofKeyLease(state *internalv1.NamespaceState, id int64) []uint64 {
	l, err := readKeyLease(p.from, p.id, id)
	if err == nil && l.shared {
		var ordinary Lease
		ordinary, _, err = readLease(p.from, p.id, nil, id)
		l.includeRenewals(mvcc.Expiry{TTLSeconds: ordinary.TTLSeconds, DeadlineMS: toTTLClock(state.GetKeyLeases(), ordinary.DeadlineMS)}, 0)
	}
	if err != nil {
		procedure.Fail(err)
	}
	return []uint64{
		issuedOwned: uint64(min(len(l.key), 1)), issuedExtendedMS: l.extended.DeadlineMS, issuedExtendedSeconds: l.extended.TTLSeconds,
	}
}

// reconcileLease handles an ordinary lease that the live namespace does not have as one. A key lease may still exist there, so it
// keeps its key and followers for reconcileKeyLease.
func (s *scope) reconcileLease(id int64) (cost int, err error) {
	held := s.m.leases.find(leaseName{s.id, id})
	if held == nil || s.predatesKeyLeases() {
		return s.endStaleLease(id)
	}
	stale, err := attachedTo(s.batch, held.name, Lease{Keys: held.Keys})
	if err != nil {
		return 0, err
	}
	if i := slices.IndexFunc(stale.keys, func(key []byte) bool { return isDedicated(id, key) }); i >= 0 {
		if err := s.adoptLease(id, stale.keys[i], false); err != nil {
			return 0, err
		}
	} else if !held.OfKey {
		return s.endStaleLease(id)
	}

	before, err := s.keyLease(id)
	if err != nil {
		return 0, err
	}
	stale.keys = slices.DeleteFunc(stale.keys, func(key []byte) bool { return bytes.Equal(key, before.key) })
	if _, stale.held, err = s.splitFollowers(id); err != nil {
		return 0, err
	}
	if _, err := s.removeAttached(id, stale); err != nil {
		return 0, err
	}
	l, err := s.keyLease(id)
	if err != nil || !l.stored {
		return 0, err
	}
	// The restore has renewed the lease while it was shared, which must not count as an extension.
	l.Expiry, l.extended, l.extendedAt = before.Expiry, before.extended, before.extendedAt
	return len(stale.keys) + len(stale.held), s.saveKeyLease(&l)
}

// reconcileKeyLease updates a key lease of the copy, given its numbers in the live namespace.
func (s *scope) reconcileKeyLease(id int64, live []uint64) error {
	if id > s.ns.keyLeases.GetBaseId() && id <= s.ns.keyLeases.GetLastId() { // this rewind has issued it
		return nil
	}
	l, err := s.keyLease(id)
	if err != nil || !l.stored {
		return err
	}
	exists := len(live) >= issuedKeyLeaseNumbers
	if exists && live[issuedExtendedMS] > max(l.extended.DeadlineMS, l.DeadlineMS) {
		l.TTLSeconds, l.DeadlineMS = live[issuedExtendedSeconds], live[issuedExtendedMS]
		l.noteExtension(s.ns.state.Revision)
		if err := s.saveRestored(&l); err != nil {
			return err
		}
	}
	if l.key != nil && (!exists || live[issuedOwned] == 0) {
		if err := s.replaceKeyLease(l, exists); err != nil {
			return err
		}
	}
	if exists {
		return nil
	}
	if l, err = s.keyLease(id); err == nil && l.shared {
		_, err = s.endStaleLease(id)
	} else if err == nil {
		_, err = s.endKeyLeases(l)
	}
	return err
}

// replaceKeyLease starts a new life of a lease's key, with the same value and deadline. It deletes the key if that deadline has
// passed, or if it was never recorded and the lease has ended in the live namespace.
func (s *scope) replaceKeyLease(l keyLease, leaseExists bool) error {
	keys := s.keySpace()
	v, _, err := versionAt(keys, l.key, s.ns.state.Revision)
	if err != nil || v.Lease != l.Lease {
		return err
	}
	put := &flotillav1.PutRequest{Key: l.key, Value: bytes.Clone(v.Value), Lease: l.Lease}
	_, err = mvcc.Delete(keys, &s.ns.state, s, &flotillav1.DeleteRequest{Target: &flotillav1.DeleteRequest_Key{Key: l.key}})
	if err != nil || l.DeadlineMS <= s.ttlClock() || v.TTLSeconds == 0 && !leaseExists {
		return err
	}
	s.restoreExpiries(&internalv1.KeyExpiry{Key: l.key, TtlSeconds: l.TTLSeconds, DeadlineMs: l.DeadlineMS})
	if _, err := mvcc.Put(keys, &s.ns.state, s, put); err != nil {
		return err
	}
	s.ttls.handovers = []handover{{l.Lease, s.ttls.lastID}}
	return s.commitTTLs()
}
