package mvcc

import (
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// Hooks is what a write needs from outside of the key space: how much may be held,
// who holds which lock, and which leases there are.
type Hooks interface {
	// Quota is how much the namespace may hold.
	Quota() Quota
	// CheckFence refuses with ErrFencingTokenStale when the lock is not held
	// under the fencing token.
	CheckFence(f *flotillav1.Fence) error
	// CheckLease refuses with ErrLeaseNotFound when there is no such lease.
	CheckLease(id int64) error
	// MoveLease notes that a key's lease has changed; 0 is none. It is called
	// while the write is being stored, so its error is a failure of storage.
	// It must not keep key.
	MoveLease(key []byte, from, to int64) error
}

// TTLHooks is implemented by Hooks that support writes with a TTL.
type TTLHooks interface {
	// PlanTTL returns the lease for a key that is written with a TTL, given its current lease. It returns 0 if
	// the TTL does not apply. It must not store anything, because the write may still be rejected.
	PlanTTL(key []byte, current int64, ttl *durationpb.Duration) (int64, error)
}

// planTTL returns the lease for a put's TTL, or 0 if there is none.
func planTTL(h Hooks, req *flotillav1.PutRequest, current int64) (int64, error) {
	if req.GetTtl() == nil {
		return 0, nil
	}
	ttls, ok := h.(TTLHooks)
	if !ok {
		return 0, &InvalidError{Field: "ttl", Message: "is not supported by this store"}
	}
	return ttls.PlanTTL(req.GetKey(), current, req.GetTtl())
}

// checkFence refuses a request whose fence, if it has one, is stale.
func checkFence(h Hooks, f *flotillav1.Fence) error {
	if f == nil {
		return nil
	}
	return h.CheckFence(f)
}

// checkPrecondition refuses a write to a key unless all that p asks for holds.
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
