package machine

import (
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
)

// Below feature level 12, a key with a TTL has a dedicated lease: an ordinary lease that each write of the key grants or renews.
// If the key is created again, it reuses the lease. After the upgrade, the next change of the key's deadline turns it into a key
// lease.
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

// dedicatedLeases is a command's pending changes to dedicated leases.
type dedicatedLeases struct {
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

// predatesKeyLeases reports whether TTLs get dedicated leases. A new shard can be briefly below the level of its commands and
// namespaces.
func (s *scope) predatesKeyLeases() bool {
	return s.ns.keyLeases == nil && max(s.m.ShardLevel(), s.m.command.GetLevel()) < 12
}

// planOldExpiry is PlanExpiry with dedicated leases.
func (s *scope) planOldExpiry(key []byte, current, wanted int64, ttl *durationpb.Duration) (_ mvcc.Expiry, err error) {
	if ttl != nil {
		wanted, err = s.planDedicated(key, current, ttl)
	}
	return mvcc.Expiry{Lease: wanted}, err
}

// planDedicated returns the dedicated lease for a key that is written with a TTL, given its current lease.
func (s *scope) planDedicated(key []byte, current int64, ttl *durationpb.Duration) (int64, error) {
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
