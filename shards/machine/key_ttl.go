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

// A key with a TTL has a dedicated lease, which each write of the key grants or renews. The lease stays until it expires, even if
// the key is deleted. This is needed for rewinds (see rewind.go), which restore a key only if its lease still exists. If the key
// is created again, it reuses the lease.
//
// A dedicated lease is recognized by its ID alone. Moves, backups and etcd snapshots can therefore treat it like any other lease.
// The ID consists of these bits:
//
//	0 | 1 | hash of the key (56 bits) | slot (6 bits)
//
// leaseSlots is the number of dedicated lease IDs (slots) that a key can use. A key normally uses slot 0. If clients have
// attached something else to the lease in that slot, the key uses the next free slot.
const leaseSlots = 1 << 6

// dedicatedLease returns the ID of one of a key's dedicated leases.
func dedicatedLease(key []byte, slot uint64) int64 {
	return int64(1<<62 | keyedHash(0, key)>>2&^(leaseSlots-1) | slot%leaseSlots)
}

func isDedicated(id int64, key []byte) bool { return id == dedicatedLease(key, uint64(id)) }

// keyTTLs is a command's pending changes to dedicated leases. They are stored only if the command succeeds.
type keyTTLs struct {
	started []startedTTL
	// reserved holds the lease IDs that this command has picked and that are still unused, so that no ID is picked twice.
	// granted is the number of leases that the command will create.
	reserved map[int64]bool
	granted  uint64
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

// CheckTTL validates the TTL of a put or add that has one. The check cannot be part of mvcc.CheckPut, because that function also
// runs on commands below LevelKeyTTLs, whose TTLs must be ignored.
func CheckTTL(req proto.Message) error {
	_, err := ttlSeconds(TTLOf(req))
	put, _ := req.(*flotillav1.PutRequest)
	return cmp.Or(err, procedure.Require(put.GetLease() == 0 && !put.GetIgnoreLease(), "ttl", "cannot be combined with lease or ignore_lease"))
}

var _ mvcc.TTLHooks = (*scope)(nil)

// PlanTTL implements mvcc.TTLHooks.
func (s *scope) PlanTTL(key []byte, current int64, ttl *durationpb.Duration) (int64, error) {
	// Ignore the TTL in a command below LevelKeyTTLs. Such a command comes from an older gateway, which logs the TTL as an
	// unknown field. Older replicas ignore that field, so this replica must do the same (R4).
	if s.m.command.GetLevel() < LevelKeyTTLs {
		return 0, nil
	}
	seconds, err := ttlSeconds(ttl)
	if err != nil {
		return 0, err
	}
	id := current
	// Keep the key's current lease only if it is a dedicated lease. If the TTL changes and clients have attached something else
	// to that lease, use another lease, because the new TTL must apply only to this key.
	if held := s.m.leases.find(leaseName{s.id, id}); held == nil || !isDedicated(id, key) || held.TTLSeconds != seconds && held.attached() > 1 {
		if id, err = s.reserveLease(key); err != nil {
			return 0, err
		}
	}
	s.ttls.started = append(s.ttls.started, startedTTL{id, seconds})
	return id, nil
}

// reserveLease picks the ID for a key's dedicated lease. It uses the first of the key's slots whose lease does not exist yet
// or has nothing attached.
func (s *scope) reserveLease(key []byte) (int64, error) {
	for slot := range uint64(leaseSlots) {
		id := dedicatedLease(key, slot)
		held := s.m.leases.find(leaseName{s.id, id})
		if held != nil && held.attached() > 0 || s.ttls.reserved[id] {
			continue
		}
		if held == nil {
			if most := s.m.command.GetLeasesMax(); s.ns.leases+s.ttls.granted >= most {
				return 0, &tenancy.QuotaError{Limit: "leases_max", Value: most}
			}
			s.ttls.granted++
		}
		if s.ttls.reserved == nil {
			s.ttls.reserved = make(map[int64]bool)
		}
		s.ttls.reserved[id] = true
		return id, nil
	}
	return 0, mvcc.ErrLeaseExists
}

// commitTTLs updates the dedicated leases after a command has stored its keys.
func (s *scope) commitTTLs() error {
	for _, ttl := range s.ttls.started {
		if err := s.startTTL(ttl); err != nil {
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
		l.Keys, l.Held, l.Bytes = held.Keys, held.Held, held.Bytes
		s.m.leases.remove(name)
	}
	s.m.meter.Write(leaseKeyBytes)
	s.m.leases.add(name, l)
	return storeLease(s.batch, s.ns, ttl.lease, l)
}
