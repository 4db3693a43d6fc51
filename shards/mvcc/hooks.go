package mvcc

import (
	"bytes"
	"cmp"

	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Hooks gives writes access to state outside the key space: quotas, locks and leases.
type Hooks interface {
	// Quota returns the namespace's storage limits.
	Quota() Quota
	// CheckFence returns ErrFencingTokenStale if the fencing token does not hold the lock.
	CheckFence(f *flotillav1.Fence) error
	// CheckLease returns ErrLeaseNotFound if the lease does not exist.
	CheckLease(id int64) error
	// MoveLease records that a key's lease has changed. An ID of 0 means no lease. It is called while the write is being stored,
	// so any error counts as a storage failure. It must not retain key.
	MoveLease(key []byte, from, to int64) error
}

// TTLHooks is an optional interface for Hooks. It adds support for writes with a TTL.
type TTLHooks interface {
	// PlanTTL returns the lease for a key that is written with a TTL, given its current lease. It returns 0 if
	// the TTL does not apply. It must not store anything, because the write may still be rejected.
	PlanTTL(key []byte, current int64, ttl *durationpb.Duration) (int64, error)
}

// Expiry says when a key expires.
type Expiry struct {
	// Lease is the key's lease, or 0 if it has none.
	Lease int64
	// TTLSeconds and DeadlineMS are set if the lease belongs to the key's TTL. The hooks choose the deadline's clock.
	TTLSeconds, DeadlineMS uint64
}

// ExpiryHooks is an optional interface for Hooks. It takes precedence over TTLHooks.
type ExpiryHooks interface {
	// PlanExpiry is called for each put that involves a lease or a TTL. It takes the key's current lease, the lease that the
	// request asks for, and the request's TTL, which may be nil. It may read the storage, but must not store anything.
	PlanExpiry(key []byte, current, wanted int64, ttl *durationpb.Duration) (Expiry, error)
}

// planExpiry returns the expiry of the version that a put writes in place of prev.
func planExpiry(h Hooks, req *flotillav1.PutRequest, prev *current) (Expiry, error) {
	wanted := req.GetLease()
	if req.GetIgnoreLease() {
		wanted = prev.Lease
	}
	if req.GetTtl() == nil && wanted == 0 && prev.Lease == 0 {
		return Expiry{}, nil
	}
	if expiries, ok := h.(ExpiryHooks); ok {
		prev.Value = bytes.Clone(prev.Value) // the next read of the storage invalidates it
		return expiries.PlanExpiry(req.GetKey(), prev.Lease, wanted, req.GetTtl())
	}
	if req.GetTtl() == nil {
		return Expiry{Lease: wanted}, nil
	}
	ttls, ok := h.(TTLHooks)
	if !ok {
		return Expiry{}, &InvalidError{Field: "ttl", Message: "is not supported by this store"}
	}
	lease, err := ttls.PlanTTL(req.GetKey(), prev.Lease, req.GetTtl())
	return Expiry{Lease: cmp.Or(lease, wanted)}, err
}

// checkFence rejects a stale fence. f may be nil.
func checkFence(h Hooks, f *flotillav1.Fence) error {
	if f == nil {
		return nil
	}
	return h.CheckFence(f)
}

// checkPrecondition rejects a write unless the key satisfies all conditions in p.
func checkPrecondition(p *flotillav1.Precondition, cur current) error {
	switch {
	case p == nil:
		return nil
	case p.GetMustExist() && !cur.exists:
		return ErrKeyNotFound
	case p.GetMustNotExist() && cur.exists:
		return ErrKeyExists
	case p.ModRevision != nil && p.GetModRevision() != uint64(cur.mod):
		return &RevisionMismatchError{Actual: cur.mod}
	}
	return nil
}
