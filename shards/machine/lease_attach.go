package machine

import (
	"fmt"
	"math"

	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// checkAttach rejects an attachment to a lease that does not exist, is full, or has keys that the caller may not write.
func (s *scope) checkAttach(name leaseName) error {
	held := s.m.leases.find(name)
	if held == nil {
		_, err := s.writableKeyLease(name.id)
		return err
	}
	if s.alone {
		return nil
	}
	if held.attached() >= LeaseKeysMax {
		return &mvcc.TooLargeError{Limit: "lease_keys_max", Value: held.attached() + 1, Max: LeaseKeysMax}
	}
	if held.Bytes >= leaseBytesMax {
		return &mvcc.TooLargeError{Limit: "lease_bytes_max", Value: held.Bytes + 1, Max: leaseBytesMax}
	}
	return s.checkWritable(name, held)
}

// MoveLease implements mvcc.Hooks. It moves a key from one lease to another. An ID of 0 means no lease.
func (s *scope) MoveLease(key []byte, from, to int64) error {
	if from != 0 && !s.endsKeyLeases {
		if err := s.detachKey(key, from); err != nil {
			return err
		}
	}
	if to == 0 || s.becomesOwnLease(key, to) {
		return nil
	}
	return s.attachKey(key, to)
}

func (s *scope) detachKey(key []byte, id int64) error {
	name := leaseName{s.id, id}
	if held := s.m.leases.find(name); held == nil || held.OfKey {
		if done, err := s.leaveKeyLease(key, id); err != nil || done {
			return err
		}
	}
	held := s.m.leases.find(name)
	if err := s.detach(TableLeaseKeys, appendAttachedKey(nil, id, key), held); err != nil {
		return fmt.Errorf("detach a key from a lease: %w", err)
	}
	if err := s.countKey(held, -1); err != nil {
		return err
	}
	return s.unshareIfAlone(held)
}

func (s *scope) attachKey(key []byte, id int64) error {
	held, err := s.leaseToAttach(id)
	if err != nil {
		return err
	}
	// A write with a TTL reuses a lease without checkWritable, so the cached prefixes may be those of another caller.
	if name := (leaseName{s.id, id}); !s.writable.has(key) || s.m.leases.within[name] != s.writable.digest {
		s.m.leases.setWithin(name, keysDigest{})
	}
	if err := s.attach(TableLeaseKeys, appendAttachedKey(nil, id, key), held, len(key)); err != nil {
		return fmt.Errorf("attach a key to a lease: %w", err)
	}
	return s.countKey(held, 1)
}

// countKey updates a lease's key count. It does nothing for a lease that is not in the in-memory lease table. That is the case
// for a lease that is being ended, and for a lease that the current command is about to create for a key with a TTL.
func (s *scope) countKey(held *heldLease, change int) error {
	if held == nil {
		return nil
	}
	held.Keys += uint64(change) // a negative change wraps around in the conversion, so adding it subtracts
	return storeLease(s.batch, s.ns, held.name.id, held.Lease)
}

// attachment lists the keys and procedure objects that are attached to a lease.
type attachment struct {
	keys [][]byte
	held []heldName
}

// heldName identifies a procedure object, such as a lock claim, that is attached to a lease.
type heldName struct {
	procedure byte
	name      []byte
}

// attachedTo reads the keys and procedure objects that are attached to a lease.
func attachedTo(b Batch, name leaseName, l Lease) (a attachment, err error) {
	start, end := LeaseKeysRange(name.id)
	if l.Keys > 0 {
		a.keys, err = keysIn(b, TableLeaseKeys, name.ns, start, end, math.MaxInt)
		for i, row := range a.keys {
			a.keys[i] = AttachedKey(row)
		}
	}
	if err != nil || l.Held == 0 {
		return a, err
	}
	held, err := keysIn(b, TableLeaseHeld, name.ns, start, end, math.MaxInt)
	for _, row := range held {
		key := AttachedKey(row)
		a.held = append(a.held, heldName{key[0], key[1:]})
	}
	return a, err
}

// endLease removes a lease. It deletes the attached keys and procedure objects in one transaction.
func (s *scope) endLease(id int64, a attachment) (deleted int, err error) {
	s.m.meter.Limited = false // a lease must always be able to end, and its own limits bound the work
	if held := s.m.leases.find(leaseName{s.id, id}); held != nil && held.OfKey {
		if err := s.removeKeyLease(&keyLease{Lease: id}); err != nil {
			return 0, err
		}
	}
	// Remove the lease from memory first. Otherwise, deleting each key would update the lease's key count and rewrite its row.
	s.ns.leases--
	if err := s.m.dropLease(s.batch, leaseName{s.id, id}); err != nil {
		return 0, err
	}
	return s.removeAttached(id, a)
}

// removeAttached deletes keys and procedure objects of a lease in one transaction.
func (s *scope) removeAttached(id int64, a attachment) (deleted int, err error) {
	if len(a.keys) == 0 && len(a.held) == 0 {
		return 0, nil
	}
	inner := s.m.alone(s.batch, s.ns)
	inner.endsKeyLeases = s.endsKeyLeases
	tx := inner.begin()
	if s.expires && !s.predatesKeyLeases() {
		tx.kv.MarkExpired()
	}
	if deleted, err = tx.kv.DeleteKeys(a.keys); err != nil {
		return 0, err
	}
	for _, held := range a.held {
		part := tx.of(held.procedure)
		part.DetachFromLease(id, held.name)
		if err := procedure.Try(func() { procedures.Procedure(held.procedure).LeaseEnded(part, held.name) }); err != nil {
			return 0, err
		}
	}
	return deleted, tx.commit()
}
