package machine

import (
	"cmp"

	"google.golang.org/protobuf/types/known/durationpb"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/procedure"
)

func checkKey(key []byte) error {
	return mvcc.CheckGet(&flotillav1.GetRequest{Key: key}, mvcc.HardLimits)
}

func checkExtendTTL(req *flotillav1.ExtendTTLRequest) (err error) {
	if req.GetTtl() != nil {
		_, err = ttlSeconds(req.GetTtl())
	}
	return cmp.Or(checkKey(req.GetKey()), err)
}

// getWithTTL reads a key and the remaining time of its lease.
func getWithTTL(rows procedure.Rows, req *flotillav1.GetWithTTLRequest) (*flotillav1.GetWithTTLResponse, error) {
	call, _ := rows.(callRows)
	keys := call.stored.Namespace(call.ns)
	var rec internalv1.NamespaceState
	if err := readState(call.rows, call.ns, &rec); err != nil {
		return nil, err
	}
	state := StateOf(&rec)
	if state.Revision == 0 { // nothing was ever written to the namespace
		state = NewState(call.ns)
	}
	found, err := mvcc.Get(keys, &state, &flotillav1.GetRequest{Key: req.GetKey()})
	if err != nil {
		return nil, err
	}
	response := &flotillav1.GetWithTTLResponse{Revision: found.GetRevision(), Kv: found.GetKv()}
	if found.GetKv() == nil {
		response.HadLease, err = mvcc.HadLease(keys, &state, req.GetKey())
		return response, err
	}
	if id := found.GetKv().GetLease(); id != 0 {
		lease, _, err := readLease(call.rows, call.ns, rec.GetKeyLeases(), id)
		if err != nil {
			return nil, err
		}
		response.RemainingTtl = remainingOfKey(lease.TTLSeconds, lease.DeadlineMS, clockIn(&rec, call.work.clockMS))
	}
	return response, nil
}

// remainingOfKey returns nil for a key that does not expire.
func remainingOfKey(ttlSeconds, deadlineMS, clockMS uint64) *durationpb.Duration {
	if ttlSeconds == 0 || ttlSeconds == endlessSeconds {
		return nil
	}
	return Lease{TTLSeconds: ttlSeconds, DeadlineMS: deadlineMS}.remaining(clockMS)
}

// extendTTL reads a key and restarts its TTL.
func extendTTL(tx procedure.Tx, req *flotillav1.ExtendTTLRequest) (*flotillav1.ExtendTTLResponse, error) {
	t, _ := tx.(procedureTx)
	t.Forget() // running it again is harmless, and stored values would evict the responses of other requests
	get := &flotillav1.GetRequest{Key: req.GetKey()}
	found, err := t.kv.Get(get)
	if err != nil {
		return nil, err
	}
	expiry, rewrite, err := t.s.planExtension(req, found.GetKv().GetLease())
	if err == nil && rewrite {
		ttl := &durationpb.Duration{Seconds: int64(expiry.TTLSeconds)}
		if _, err = t.kv.Put(&flotillav1.PutRequest{Key: req.GetKey(), IgnoreValue: true, Ttl: ttl}); err == nil {
			found, err = t.kv.Get(get)
		}
	}
	return &flotillav1.ExtendTTLResponse{
		Revision: found.GetRevision(), Kv: found.GetKv(), RemainingTtl: remainingOfKey(expiry.TTLSeconds, expiry.DeadlineMS, t.s.ttlClock()),
	}, err
}

// planExtension returns a key's expiry after an extension. If the key's lease cannot take the new TTL, it plans nothing, and
// reports that the key must be rewritten to get another lease.
func (s *scope) planExtension(req *flotillav1.ExtendTTLRequest, lease int64) (_ mvcc.Expiry, rewrite bool, err error) {
	own, err := s.ownLease(req.GetKey(), lease)
	if err != nil {
		return mvcc.Expiry{}, false, err
	}
	current, kind := own.Expiry, kindOf(lease, &own)
	if held := s.m.leases.find(leaseName{s.id, lease}); kind == kindOrdinary && held != nil {
		current = s.expiryOf(held)
		if lease == LegacyTTLLease(req.GetKey(), &durationpb.Duration{Seconds: int64(held.TTLSeconds)}) {
			kind = kindEmulated
		}
	}
	seconds, _ := ttlSeconds(req.GetTtl()) // 0 if the request has none
	next := s.expiryFromNow(lease, cmp.Or(seconds, current.TTLSeconds))
	if next.DeadlineMS <= current.DeadlineMS || kind == kindEndless { // its deadline is as late as it can be
		return current, false, nil
	}
	followers, others, err := s.affectedBy(own, next.TTLSeconds)
	if err != nil {
		return mvcc.Expiry{}, false, err
	}
	switch actionFor(extension, kind, followers, others) {
	case newKeyLease:
		return next, true, nil
	case restartTTL:
		s.ttls.plans = append(s.ttls.plans, ttlPlan{Expiry: next, key: req.GetKey(), extends: true})
		return next, false, nil
	default:
		return current, false, nil
	}
}
