package rest

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"math"
	"net/http"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/apierr"
	"github.com/flotillakv/flotilla/gateway/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
)

// leaseAttemptsMax is how often a lease is looked for that may end while it is.
const leaseAttemptsMax = 3

// leaseOf begins the lease of a key that is written for a time, or renews it: a key that is written again and again
// has one for each time that it is given, and no more, also by the SDKs, which make the same id. So a retry is the same request, too. A lease whose key was not
// written after all ends by itself: somebody else may be writing the key.
func (h *Handler) leaseOf(r *http.Request, t target, ttl *durationpb.Duration, fence *flotillav1.Fence) (int64, error) {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(append([]byte("ttl\x00"), t.key...), uint64(ttl.AsDuration())))
	id := int64(binary.BigEndian.Uint64(sum[:8])&math.MaxInt64) | 1
	return id, h.grantOrRenew(r.Context(), &flotillav1.GrantLeaseRequest{Namespace: t.namespace, Id: id, Ttl: ttl, Fence: fence})
}

// grantOrRenew begins a lease with a given id, or renews the one that has it.
func (h *Handler) grantOrRenew(ctx context.Context, grant *flotillav1.GrantLeaseRequest) error {
	for n := 1; ; n++ {
		_, err := route.Do[*flotillav1.GrantLeaseResponse](ctx, h.exec, proto.CloneOf(grant)) // a request is changed on its way
		if apierr.ReasonOf(err) != flotillav1.Reason_REASON_LEASE_EXISTS {
			return err
		}
		if left, err := h.keepAlive(ctx, grant.GetNamespace(), grant.GetId()); err != nil || left > 0 || n == leaseAttemptsMax {
			return err // if it has ended, what is done with it says so
		}
	}
}
