package rest

import (
	"context"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/apierr"
	"github.com/flotillakv/flotilla/gateway/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/machine"
)

// leaseAttemptsMax limits the attempts when a lease expires between a failed grant and its renewal.
const leaseAttemptsMax = 3

// setTTL gives a put its TTL. Below machine.LevelKeyTTLs, it grants or renews a lease first, as the SDKs do. If the
// write then fails, that lease is left to expire, because another client may be using it.
func (h *Handler) setTTL(ctx context.Context, namespace string, put *flotillav1.PutRequest, ttl *durationpb.Duration, fence *flotillav1.Fence) error {
	if ttl == nil || h.exec.SupportsTTLs() {
		put.Ttl = ttl
		return nil
	}
	put.Lease = machine.LegacyTTLLease(put.GetKey(), ttl)
	return h.grantOrRenew(ctx, &flotillav1.GrantLeaseRequest{Namespace: namespace, Id: put.GetLease(), Ttl: ttl, Fence: fence})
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
