package mvcc

import (
	"bytes"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/work"
)

// Hooks gives writes access to state outside the key space: quotas, locks, leases, rate limits and other procedures.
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
	// PlanExpiry is called for each put that involves a lease or a TTL. It takes the key's current lease, the lease that the
	// request asks for, and the request's TTL, which may be nil. It may read the storage, but must not store anything.
	PlanExpiry(key []byte, current, wanted int64, ttl *durationpb.Duration) (Expiry, error)
	// CheckRateLimits validates the rate limits among a transaction's conditions, and returns a result for each. If othersHold is
	// true and all limits allow their cost, it takes the tokens within the current transaction.
	CheckRateLimits(limits []*flotillav1.RateLimit, othersHold bool) ([]*flotillav1.RateLimitResult, error)
	// Call runs a request that is not a key operation, such as sending a message, within the current transaction.
	Call(req proto.Message) (proto.Message, error)
	// Meter returns the meter of the running command, or nil if work is not counted.
	Meter() *work.Meter
}

// Expiry says when a key expires.
type Expiry struct {
	// Lease is the key's lease, or 0 if it has none.
	Lease int64
	// TTLSeconds and DeadlineMS are set if the lease belongs to the key's TTL. The hooks choose the deadline's clock.
	TTLSeconds, DeadlineMS uint64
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
	prev.Value = bytes.Clone(prev.Value) // the next read of the storage invalidates it
	return h.PlanExpiry(req.GetKey(), prev.Lease, wanted, req.GetTtl())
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
