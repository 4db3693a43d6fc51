package machine

import (
	"cmp"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
)

// keyTTLs is a command's pending changes to key leases (see key_lease.go). They are stored only if the command succeeds.
type keyTTLs struct {
	dedicatedLeases

	plans []ttlPlan
	// lastID is the last lease ID that the command has picked, or 0.
	lastID int64
	// sharing holds the key leases that the command will make count toward leases_max.
	sharing map[int64]bool
	// handovers lists the leases whose followers move to another lease, and followers is their total number.
	handovers []handover
	followers uint64
	// sent caches the result of countFollowers.
	sent map[int64]int
	// restored holds the expiry that a rewind has chosen for each key.
	restored map[string]*internalv1.KeyExpiry
}

// A ttlPlan sets the deadline of a key's lease.
type ttlPlan struct {
	mvcc.Expiry

	key []byte
	// created is set for a new lease ID, and attaches if the key is not on the lease yet.
	created, attaches bool
	// extends is set if no version of the key records the deadline.
	extends bool
	// restored is set in a rewind.
	restored *internalv1.KeyExpiry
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
// runs on old commands whose TTLs must be ignored (see predatesTTLs).
func CheckTTL(req proto.Message) error {
	_, err := ttlSeconds(TTLOf(req))
	put, _ := req.(*flotillav1.PutRequest)
	return cmp.Or(err, procedure.Require(put.GetLease() == 0 && !put.GetIgnoreLease(), "ttl", "cannot be combined with lease or ignore_lease"))
}

// PlanExpiry implements mvcc.Hooks.
func (s *scope) PlanExpiry(key []byte, current, wanted int64, ttl *durationpb.Duration) (mvcc.Expiry, error) {
	if restored := s.ttls.restored[string(key)]; restored != nil {
		return s.planRestored(current, restored)
	}
	if predatesTTLs(&s.m.command) {
		ttl = nil
	}
	if s.predatesKeyLeases() {
		return s.planOldExpiry(key, current, wanted, ttl)
	}

	own, err := s.ownLease(key, current)
	if err != nil {
		return mvcc.Expiry{}, err
	}
	w := keyWrite{event: writeWithOtherLease, key: key, own: own, current: current, wanted: wanted}
	switch {
	case ttl != nil:
		w.event = writeWithTTL
		if w.seconds, err = ttlSeconds(ttl); err != nil {
			return mvcc.Expiry{}, err
		}
	case wanted == current:
		w.event = writeWithSameLease
	case wanted == 0:
		w.event = writeWithoutLease
	}
	return s.planWrite(&w)
}

// A keyWrite is a write of a key, as far as it concerns the key's lease.
type keyWrite struct {
	event keyEvent
	key   []byte
	// own is the result of ownLease.
	own             keyLease
	current, wanted int64
	// seconds is the new TTL, or 0 for none.
	seconds uint64
}

// planWrite plans the action that keyTransitions has for a write.
func (s *scope) planWrite(w *keyWrite) (_ mvcc.Expiry, err error) {
	followers, others := 0, false
	if w.event != writeWithSameLease {
		if followers, others, err = s.affectedBy(w.own, w.seconds); err != nil {
			return mvcc.Expiry{}, err
		}
	}
	var plan ttlPlan
	switch actionFor(w.event, kindOf(w.current, &w.own), followers, others) {
	case keepLease:
		return mvcc.Expiry{Lease: w.current}, nil
	case keepDeadline:
		return w.own.Expiry, nil
	case endlessTTL:
		w.event, w.seconds = writeWithTTL, endlessSeconds
		return s.planWrite(w)
	case chosenLease:
		if w.wanted != 0 {
			err = cmp.Or(s.admitAttachment(w.wanted, false), s.planHandover(w.own.Lease, w.wanted, followers))
		}
		return mvcc.Expiry{Lease: w.wanted}, err
	case restartTTL:
		plan = ttlPlan{Expiry: s.expiryFromNow(w.own.Lease, w.seconds), key: w.key}
	case newKeyLease:
		plan = ttlPlan{Expiry: s.expiryFromNow(s.pickLeaseID(), w.seconds), key: w.key, created: true, attaches: true}
		err = s.planHandover(w.own.Lease, plan.Lease, followers)
	}
	s.ttls.plans = append(s.ttls.plans, plan)
	return plan.Expiry, err
}

func (s *scope) expiryFromNow(lease int64, seconds uint64) mvcc.Expiry {
	return mvcc.Expiry{Lease: lease, TTLSeconds: seconds, DeadlineMS: s.ttlClock() + seconds*1000 + leaseGraceMS}
}

// pickLeaseID returns an ID that the namespace has never used for a key (K1).
func (s *scope) pickLeaseID() int64 {
	id := max(s.ttls.lastID, s.ns.keyLeases.GetLastId(), keyLeaseFloor(s.m.Now())) + 1
	for ; s.m.leases.find(leaseName{s.id, id}) != nil; id++ { // clients can choose any ID for an ordinary lease
		s.m.meter.Rows++
	}
	s.ttls.lastID = id
	return id
}

// commitTTLs updates the leases after a command has stored its keys.
func (s *scope) commitTTLs() error {
	for _, ttl := range s.ttls.started {
		if err := s.startTTL(ttl); err != nil {
			return err
		}
	}
	for _, plan := range s.ttls.plans {
		if err := s.commitTTL(plan); err != nil {
			return err
		}
	}
	for _, h := range s.ttls.handovers {
		if err := s.handOver(h); err != nil {
			return err
		}
	}
	return nil
}

func (s *scope) commitTTL(plan ttlPlan) (err error) {
	state := s.keyLeaseState()
	state.LastId = max(state.GetLastId(), s.ttls.lastID)
	state.EmptyMax = cmp.Or(s.m.command.GetLeasesMax(), state.GetEmptyMax())
	if plan.created {
		return s.saveKeyLease(&keyLease{Expiry: plan.Expiry, key: plan.key})
	}

	if err := s.adoptLease(plan.Lease, plan.key, plan.attaches); err != nil {
		return err
	}
	l, err := s.keyLease(plan.Lease)
	if err != nil {
		return err
	}
	l.Expiry, l.key = plan.Expiry, plan.key
	if plan.extends {
		l.noteExtension(s.ns.state.Revision)
	}
	if plan.restored != nil {
		s.noteRestored(&l, plan.restored)
		return s.saveRestored(&l)
	}
	return s.saveDeadline(&l)
}
