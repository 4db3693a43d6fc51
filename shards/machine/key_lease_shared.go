package machine

import (
	"cmp"
	"fmt"
	"slices"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// A key lease is shared while anything other than its key is attached. It is then also an ordinary lease: it counts toward leases_max,
// is renewed in memory, and expires on time however many keys are waiting to expire.
//
// A follower is an attachment that only waits for the lease to end, which today means an after_lease message. Followers go along
// with every change of the key's TTL. Other attachments rely on the TTL that they were given, so the key leaves them behind.

// expiryOf returns the deadline of an ordinary lease on the TTL clock.
func (s *scope) expiryOf(held *heldLease) mvcc.Expiry {
	return mvcc.Expiry{Lease: held.name.id, TTLSeconds: held.TTLSeconds, DeadlineMS: held.DeadlineMS + s.ttlClock() - s.m.Clock()}
}

// admitAttachment checks what checkAttach cannot, because it also applies to a key's own lease.
func (s *scope) admitAttachment(id int64, mayFollow bool) error {
	most := s.m.command.GetLeasesMax()
	if held := s.m.leases.find(leaseName{s.id, id}); most == 0 || held != nil && !held.OfKey { // a rewind carries no limit
		return nil
	}
	l, err := s.keyLease(id)
	if err == nil && l.TTLSeconds == endlessSeconds && !mayFollow { // it ends without notice when its key changes
		err = mvcc.ErrLeaseNotFound
	}
	return cmp.Or(err, s.reserveSharing(id, most))
}

// reserveSharing checks leases_max for an attachment to a lease that exists. 0 means no limit.
func (s *scope) reserveSharing(id int64, most uint64) error {
	if s.alone || s.ttls.sharing[id] || s.m.leases.find(leaseName{s.id, id}) != nil {
		return nil
	}
	if most != 0 && s.ns.leases+uint64(len(s.ttls.sharing)) >= most {
		return &tenancy.QuotaError{Limit: "leases_max", Value: most}
	}
	if over := reached(s.m.command.GetNoLeases()); over != nil {
		return over
	}
	if s.ttls.sharing == nil {
		s.ttls.sharing = make(map[int64]bool)
	}
	s.ttls.sharing[id] = true
	return nil
}

// leaseToAttach returns an ordinary lease, or nil if it does not exist. It shares a key lease first.
func (s *scope) leaseToAttach(id int64) (*heldLease, error) {
	name := leaseName{s.id, id}
	if held := s.m.leases.find(name); held != nil {
		return held, nil
	}
	l, err := s.keyLease(id)
	if err != nil || !l.stored {
		return nil, err
	}
	l.shared = true
	s.ns.leases++
	if err = s.saveDeadline(&l); err == nil && l.key != nil {
		err = s.attachKey(l.key, id)
	}
	return s.m.leases.find(name), err
}

// saveDeadline is like saveKeyLease, but also sets the deadline of a shared lease in memory.
func (s *scope) saveDeadline(l *keyLease) error {
	if err := s.saveKeyLease(l); err != nil || !l.shared {
		return err
	}
	return s.setSharedDeadline(l.Expiry)
}

func (s *scope) setSharedDeadline(l mvcc.Expiry) error {
	name, ordinary := leaseName{s.id, l.Lease}, Lease{OfKey: true}
	if held := s.m.leases.find(name); held != nil { // the deadline may be earlier, so it needs a new position in the expiry queue
		ordinary = held.Lease
		s.m.leases.remove(name)
	}
	ordinary.TTLSeconds, ordinary.DeadlineMS = l.TTLSeconds, max(s.m.Clock()+l.DeadlineMS-min(l.DeadlineMS, s.ttlClock()), 1)
	s.m.meter.Write(leaseKeyBytes)
	s.m.leases.add(name, ordinary)
	return storeLease(s.batch, s.ns, l.Lease, ordinary)
}

// unshareIfAlone removes a shared lease from memory if nothing but its key is attached. The lease may be nil.
func (s *scope) unshareIfAlone(held *heldLease) error {
	// A lease that is not queued was taken by dueLeases, which is about to end it.
	if held == nil || !held.OfKey || held.Held > 0 || held.Keys > 1 || held.queuedMS == 0 {
		return nil
	}
	l, err := s.keyLease(held.name.id)
	if err != nil || !l.stored || held.Keys == 1 && l.key == nil {
		return err
	}
	if l.key != nil {
		if err := s.detach(TableLeaseKeys, appendAttachedKey(nil, l.Lease, l.key), nil); err != nil {
			return fmt.Errorf("detach a key from a lease: %w", err)
		}
	}
	l.includeRenewals(s.expiryOf(held), s.ns.state.Revision)
	l.shared = false
	s.ns.leases--
	if err := s.m.dropLease(s.batch, held.name); err != nil {
		return err
	}
	return s.saveKeyLease(&l)
}

// includeRenewals updates a shared lease with the deadline that it has as an ordinary lease.
func (l *keyLease) includeRenewals(current mvcc.Expiry, at mvcc.Revision) {
	if current.DeadlineMS > l.DeadlineMS {
		l.Expiry = current
		l.noteExtension(at)
	}
}

// adoptLease makes a key the owner of a lease in memory, if there is one with this ID. That converts a dedicated lease.
func (s *scope) adoptLease(id int64, key []byte, attach bool) error {
	held := s.m.leases.find(leaseName{s.id, id})
	if held == nil {
		return nil
	}
	if attach {
		if err := s.attachKey(key, id); err != nil {
			return err
		}
	}
	if held.OfKey {
		return nil
	}
	held.OfKey = true
	if err := storeLease(s.batch, s.ns, id, held.Lease); err != nil {
		return err
	}
	if err := s.saveKeyLease(&keyLease{Expiry: s.expiryOf(held), key: key, shared: true}); err != nil {
		return err
	}
	return s.unshareIfAlone(held)
}

// affectedBy reports what else would be affected if a key's own lease got the given TTL.
func (s *scope) affectedBy(own keyLease, seconds uint64) (followers int, others bool, err error) {
	if own.Lease == 0 || own.TTLSeconds == seconds {
		return 0, false, nil
	}
	if s.ttls.sent == nil {
		s.ttls.sent = make(map[int64]int)
		countFollowers(s.m.command.GetTxn(), s.ttls.sent)
	}
	if followers = s.ttls.sent[own.Lease]; !own.shared {
		return followers, false, nil
	}
	following, rest, err := s.splitFollowers(own.Lease)
	held := s.m.leases.find(leaseName{s.id, own.Lease})
	return followers + len(following), len(rest) > 0 || held != nil && held.Keys > uint64(min(len(own.key), 1)), err
}

// countFollowers counts the after_lease messages that a transaction may send, by lease. A put has to plan for them, although they
// are attached only at the commit, and may come later in the transaction.
func countFollowers(txn *flotillav1.TxnRequest, counts map[int64]int) {
	for _, op := range slices.Concat(txn.GetSuccess(), txn.GetFailure()) {
		countFollowers(op.GetTxn(), counts)
		for _, message := range op.GetSendMessages().GetMessages() {
			counts[message.GetAfterLease()]++
		}
	}
}

// followerUnits is the work of reading an attachment and, if it is a follower, moving it.
const followerUnits = 8

// splitFollowers returns the procedure objects that are attached to a lease, divided into followers and others.
func (s *scope) splitFollowers(id int64) (followers, others []heldName, err error) {
	held := s.m.leases.find(leaseName{s.id, id})
	if held == nil {
		return nil, nil, nil
	}
	attached, err := attachedTo(s.batch, held.name, Lease{Held: held.Held})
	if err != nil {
		return nil, nil, err
	}
	s.m.meter.Rows += followerUnits * len(attached.held)
	err = procedure.Try(func() {
		for _, h := range attached.held {
			if follows := s.m.procedures.Procedure(h.procedure).Follows; follows != nil && follows(procedureRows{s.batch, s.id, h.procedure}, h.name) {
				followers = append(followers, h)
			} else {
				others = append(others, h)
			}
		}
	})
	return followers, others, err
}

// A handover moves the followers of one lease to another.
type handover struct{ from, to int64 }

func (s *scope) planHandover(from, to int64, followers int) error {
	if followers == 0 {
		return nil
	}
	s.ttls.followers += uint64(followers)
	total := s.ttls.followers
	if held := s.m.leases.find(leaseName{s.id, to}); held != nil {
		total += held.attached()
	}
	if total > LeaseKeysMax {
		return &mvcc.TooLargeError{Limit: "lease_keys_max", Value: total, Max: LeaseKeysMax}
	}
	s.ttls.handovers = append(s.ttls.handovers, handover{from, to})
	return s.reserveSharing(to, cmp.Or(s.m.command.GetLeasesMax(), s.ns.keyLeases.GetEmptyMax())) // a plain put carries no limit
}

func (s *scope) handOver(h handover) error {
	s.m.meter.Limited = false // the keys are already stored, and the plan has counted this work
	followers, _, err := s.splitFollowers(h.from)
	if err != nil || len(followers) == 0 {
		return err
	}
	tx := s.m.alone(s.batch, s.ns).begin()
	for _, follower := range followers {
		tx.hangs = append(tx.hangs, attachmentChange{lease: h.from, held: follower, gone: true}, attachmentChange{lease: h.to, held: follower})
		of := procedures.Procedure(follower.procedure)
		if err := procedure.Try(func() { of.LeaseChanged(tx.of(of.ID), follower.name, h.to) }); err != nil {
			return err
		}
	}
	return tx.commit()
}
