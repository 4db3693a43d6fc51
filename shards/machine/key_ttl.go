package machine

import (
	"cmp"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
	"github.com/flotillakv/flotilla/tenancy"
)

// A key with a TTL has a dedicated lease. The write grants or renews that lease, and the lease is removed when the
// key leaves it empty. Only its ID marks a lease as dedicated, so moves, backups and etcd snapshots carry it like
// any other lease:
//
//	0 | 1 | hash of the key (46 bits) | serial number (16 bits)
//
// The serial number comes from the revision. A recreated key therefore gets a different lease, which the key's
// former holder does not renew or revoke by accident.
const (
	leaseSerialMask = 1<<16 - 1
	// leaseProbesMax bounds the search for a free ID, because clients can grant leases with any ID.
	leaseProbesMax = 64
)

// dedicatedLease returns the ID of one of a key's dedicated leases.
func dedicatedLease(key []byte, serial uint64) int64 {
	return int64(1<<62 | keyedHash(0, key)>>2&^leaseSerialMask | serial&leaseSerialMask)
}

func isDedicated(id int64, key []byte) bool { return id == dedicatedLease(key, uint64(id)) }

// keyTTLs is a command's pending changes to dedicated leases. They are stored only if the command succeeds.
type keyTTLs struct {
	started []startedTTL
	// granted has the IDs in started that are new.
	granted map[int64]bool
	// vacated lists the leases whose keys have left them.
	vacated []int64
}

type startedTTL struct {
	lease   int64
	seconds uint64
}

// TTLOf returns the TTL of a put or add, or nil for any other request.
func TTLOf(req proto.Message) *durationpb.Duration {
	switch req := req.(type) {
	case *flotillav1.PutRequest:
		return req.GetTtl()
	case *flotillav1.AddRequest:
		return req.GetTtl()
	default:
		return nil
	}
}

// CheckTTL validates the TTL of a put or add that has one. It is separate from mvcc.CheckPut, which also runs on
// commands below LevelKeyTTLs.
func CheckTTL(req proto.Message) error {
	_, err := ttlSeconds(TTLOf(req))
	put, _ := req.(*flotillav1.PutRequest)
	return cmp.Or(err, procedure.Require(put.GetLease() == 0 && !put.GetIgnoreLease(), "ttl", "cannot be combined with lease or ignore_lease"))
}

var _ mvcc.TTLHooks = (*scope)(nil)

// PlanTTL implements mvcc.TTLHooks.
func (s *scope) PlanTTL(key []byte, current int64, ttl *durationpb.Duration) (int64, error) {
	// An older gateway logs the TTL as an unknown field, which older replicas ignore (R4).
	if s.m.command.GetLevel() < LevelKeyTTLs {
		return 0, nil
	}
	seconds, err := ttlSeconds(ttl)
	if err != nil {
		return 0, err
	}
	id := current
	// A different TTL must not apply to anything else that clients have attached to the lease.
	if held := s.m.leases.find(leaseName{s.id, id}); held == nil || !isDedicated(id, key) || held.TTLSeconds != seconds && held.attached() > 1 {
		if id, err = s.reserveLease(key); err != nil {
			return 0, err
		}
	}
	s.ttls.started = append(s.ttls.started, startedTTL{id, seconds})
	return id, nil
}

// reserveLease picks the ID of a new dedicated lease, if the quota allows another lease.
func (s *scope) reserveLease(key []byte) (int64, error) {
	if most := s.m.command.GetLeasesMax(); s.ns.leases+uint64(len(s.ttls.granted)) >= most {
		return 0, &tenancy.QuotaError{Limit: "leases_max", Value: most}
	}
	for probe := range uint64(leaseProbesMax) {
		id := dedicatedLease(key, uint64(s.ns.state.Revision)+probe)
		if s.m.leases.find(leaseName{s.id, id}) != nil || s.ttls.granted[id] {
			continue
		}
		if s.ttls.granted == nil {
			s.ttls.granted = make(map[int64]bool)
		}
		s.ttls.granted[id] = true
		return id, nil
	}
	return 0, mvcc.ErrLeaseExists
}

// noteDetached records that a key has left a lease.
func (s *scope) noteDetached(key []byte, id int64) {
	if !s.alone && s.m.shard.GetLevel() >= LevelKeyTTLs && isDedicated(id, key) {
		s.ttls.vacated = append(s.ttls.vacated, id)
	}
}

// commitTTLs updates the dedicated leases after a command has stored its keys.
func (s *scope) commitTTLs() error {
	for _, ttl := range s.ttls.started {
		if err := s.startTTL(ttl); err != nil {
			return err
		}
	}
	for _, id := range s.ttls.vacated {
		if held := s.m.leases.find(leaseName{s.id, id}); held == nil || held.attached() > 0 {
			continue
		}
		if _, err := s.endLease(id, attachment{}); err != nil {
			return err
		}
	}
	return nil
}

// startTTL grants or renews a dedicated lease.
func (s *scope) startTTL(ttl startedTTL) error {
	name := leaseName{s.id, ttl.lease}
	l := Lease{TTLSeconds: ttl.seconds, DeadlineMS: s.m.deadline(ttl.seconds), Keys: 1}
	switch held := s.m.leases.find(name); {
	case held == nil:
		s.ns.leases++
	case held.TTLSeconds == ttl.seconds:
		_, err := s.m.renew(s.batch, s.ns, ttl.lease)
		return err
	default: // the deadline may be earlier, so the lease needs a new position in the expiry queue
		l.Keys, l.Held = held.Keys, held.Held
		s.m.leases.remove(name)
	}
	s.m.leases.add(name, l)
	return storeLease(s.batch, s.ns, ttl.lease, l)
}
