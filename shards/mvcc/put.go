package mvcc

import (
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Put writes one key. It is the most frequent request, so it bypasses Transaction: it reads one version, and writes one version
// and one event.
//
// It rejects a request with *InvalidError, *TooLargeError, ErrFencingTokenStale, ErrLeaseNotFound, ErrKeyNotFound, ErrKeyExists,
// *RevisionMismatchError or *tenancy.QuotaError, checked in this order.
func Put(w Writer, st *State, h Hooks, req *flotillav1.PutRequest) (*flotillav1.PutResponse, error) {
	return PutCreatedAt(w, st, h, req, 0)
}

// PutCreatedAt is like Put, but gives the key a create revision from the past, unless that is 0.
func PutCreatedAt(w Writer, st *State, h Hooks, req *flotillav1.PutRequest, created Revision) (*flotillav1.PutResponse, error) {
	if err := CheckPut(req, HardLimits); err != nil {
		return nil, err
	}
	if err := checkPutHooks(h, req); err != nil {
		return nil, err
	}

	key, revision := req.GetKey(), st.Revision+1
	prev, err := replaced(w, req, st.Revision)
	if err != nil {
		return nil, err
	}
	cost := meter{h.Meter()}
	cost.lookup(key, prev)

	memory := takeScratch()
	defer memory.release()
	p, err := planPut(h, req, prev, revision, memory)
	if err != nil {
		return nil, err
	}
	if created != 0 {
		v, err := DecodeVersion(p.stored)
		if err != nil {
			return nil, err
		}
		v.CreateRevision = created
		p.stored = appendVersion(nil, v)
	}
	if err := cost.put(p.write, prev, req.GetIgnoreValue()); err != nil {
		return nil, err
	}
	if err := h.Quota().check(st, p.change); err != nil {
		return nil, err
	}
	if err := w.PutVersion(key, revision, p.stored); err != nil {
		return nil, err
	}
	if err := w.PutEvent(revision, 0, key); err != nil {
		return nil, err
	}

	if p.leaseFrom != p.leaseTo {
		if err := h.MoveLease(key, p.leaseFrom, p.leaseTo); err != nil {
			return nil, err
		}
	}
	p.change.apply(st, revision)
	return p.response, nil
}

// checkPutHooks checks a put's fence and lease. It must run before the key is read, because the hooks may use the same storage,
// which would invalidate the value that was read.
func checkPutHooks(h Hooks, req *flotillav1.PutRequest) error {
	if err := checkFence(h, req.GetFence()); err != nil {
		return err
	}
	if req.GetLease() == 0 {
		return nil
	}
	return h.CheckLease(req.GetLease())
}

// replaced looks up the version that a put replaces. It reads the value only if the put needs it, because the other fields are
// usually available without a storage read.
func replaced(r headReader, req *flotillav1.PutRequest, newest Revision) (current, error) {
	if req.GetPrevKv() || req.GetIgnoreValue() {
		return lookup(r, req.GetKey(), newest)
	}
	return lookupHead(r, req.GetKey())
}

// putPlan describes the effects of a put that has not been stored yet.
type putPlan struct {
	write
	change   counters
	response *flotillav1.PutResponse
}

// planPut computes the effects of a put at revision, given the key's current version prev. The plan does not alias prev's value.
func planPut(h Hooks, req *flotillav1.PutRequest, prev current, revision Revision, memory *scratch) (putPlan, error) {
	if err := checkPrecondition(req.GetPrecondition(), prev); err != nil {
		return putPlan{}, err
	}
	if (req.GetIgnoreValue() || req.GetIgnoreLease()) && !prev.exists {
		return putPlan{}, ErrKeyNotFound
	}
	expiry, err := planExpiry(h, req, &prev)
	if err != nil {
		return putPlan{}, err
	}
	next := Version{
		CreateRevision: revision, Version: 1, Lease: expiry.Lease, TTLSeconds: expiry.TTLSeconds, DeadlineMS: expiry.DeadlineMS, Value: req.GetValue(),
	}
	if prev.exists {
		next.CreateRevision, next.Version = prev.CreateRevision, prev.Version.Version+1
	}
	if req.GetIgnoreValue() {
		next.Value = prev.Value
	}

	p := putPlan{
		key: req.GetKey(), stored: memory.encode(next), leaseFrom: prev.Lease, leaseTo: next.Lease,
		response: &flotillav1.PutResponse{Revision: uint64(revision)},
	}
	if prev.exists {
		p.change.removed(req.GetKey(), prev.valueBytes)
		if req.GetPrevKv() {
			p.response.PrevKv = copyVersion(req.GetKey(), prev)
		}
	}
	p.change.created(req.GetKey(), len(next.Value))
	p.change.history += int64(rowBytes(req.GetKey(), 0) + len(p.stored) - len(next.Value))
	return p, nil
}
