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

// leaseAttemptsMax limits the attempts when a lease expires between a failed grant and its renewal.
const leaseAttemptsMax = 3

// leaseOf grants or renews the lease for a key with a TTL. As in the SDKs, the ID derives from the key and TTL,
// so repeated writes share one lease and retries are identical. If the write fails, the lease is left to expire,
// because another client may be using it.
func (h *Handler) leaseOf(r *http.Request, t target, ttl *durationpb.Duration, fence *flotillav1.Fence) (int64, error) {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(append([]byte("ttl\x00"), t.key...), uint64(ttl.AsDuration())))
	id := int64(binary.BigEndian.Uint64(sum[:8])&math.MaxInt64) | 1
	return id, h.grantOrRenew(r.Context(), &flotillav1.GrantLeaseRequest{Namespace: t.namespace, Id: id, Ttl: ttl, Fence: fence})
}

// grantOrRenew grants a lease with the given ID, or renews it if it exists.
func (h *Handler) grantOrRenew(ctx context.Context, grant *flotillav1.GrantLeaseRequest) error {
	for n := 1; ; n++ {
		_, err := route.Do[*flotillav1.GrantLeaseResponse](ctx, h.exec, proto.CloneOf(grant)) // Do modifies the request
		if apierr.ReasonOf(err) != flotillav1.Reason_REASON_LEASE_EXISTS {
			return err
		}
		if left, err := h.keepAlive(ctx, grant.GetNamespace(), grant.GetId()); err != nil || left > 0 || n == leaseAttemptsMax {
			return err // the next use reports an expired lease
		}
	}
}
