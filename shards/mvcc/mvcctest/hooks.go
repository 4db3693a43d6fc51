package mvcctest

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/work"
)

// Hooks implements mvcc.Hooks with maps of leases and locks. It records which lease each key is attached to.
type Hooks struct {
	// Leases is the set of existing lease IDs.
	Leases map[int64]bool
	// Tokens are the holders' fencing tokens, by lock.
	Tokens map[string]uint64
	// Attached is the lease of each key that has one.
	Attached map[string]int64
	// Bounds is the quota that Quota returns.
	Bounds mvcc.Quota
	// Err, when set, is what MoveLease returns.
	Err error
	// Work is the meter that Meter returns. It may be nil.
	Work *work.Meter
}

// NewHooks returns hooks with the given leases and no locks.
func NewHooks(leases ...int64) *Hooks {
	h := &Hooks{Leases: map[int64]bool{}, Tokens: map[string]uint64{}, Attached: map[string]int64{}}
	for _, id := range leases {
		h.Leases[id] = true
	}
	return h
}

// Quota implements mvcc.Hooks.
func (h *Hooks) Quota() mvcc.Quota { return h.Bounds }

// CheckFence implements mvcc.Hooks.
func (h *Hooks) CheckFence(f *flotillav1.Fence) error {
	if token, held := h.Tokens[f.GetLock()]; !held || token != f.GetToken() {
		return mvcc.ErrFencingTokenStale
	}
	return nil
}

// CheckLease implements mvcc.Hooks.
func (h *Hooks) CheckLease(id int64) error {
	if !h.Leases[id] {
		return mvcc.ErrLeaseNotFound
	}
	return nil
}

// MoveLease implements mvcc.Hooks. It fails if the key is not attached to the old lease, or if the old and the new lease are the
// same.
func (h *Hooks) MoveLease(key []byte, from, to int64) error {
	if h.Err != nil {
		return h.Err
	}
	if attached := h.Attached[string(key)]; attached != from || from == to {
		return fmt.Errorf("key %q moves from lease %d to %d while attached to %d", key, from, to, attached)
	}
	if to == 0 {
		delete(h.Attached, string(key))
		return nil
	}
	h.Attached[string(key)] = to
	return nil
}

// Meter implements mvcc.Hooks.
func (h *Hooks) Meter() *work.Meter { return h.Work }

// errNeedsMachine is returned for the features that only the state machine implements. Test them there.
var errNeedsMachine = errors.New("TTLs, rate limits and procedures require the state machine")

// PlanExpiry implements mvcc.Hooks for leases, but not for TTLs.
func (*Hooks) PlanExpiry(_ []byte, _, wanted int64, ttl *durationpb.Duration) (mvcc.Expiry, error) {
	if ttl != nil {
		return mvcc.Expiry{}, errNeedsMachine
	}
	return mvcc.Expiry{Lease: wanted}, nil
}

// CheckRateLimits implements mvcc.Hooks. It always fails.
func (*Hooks) CheckRateLimits([]*flotillav1.RateLimit, bool) ([]*flotillav1.RateLimitResult, error) {
	return nil, errNeedsMachine
}

// Call implements mvcc.Hooks. It always fails.
func (*Hooks) Call(proto.Message) (proto.Message, error) { return nil, errNeedsMachine }
