package route

import (
	"context"
	"crypto/rand"
	"encoding/binary"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
)

// chooseLease picks a random ID for a new lease if the caller gave none, which the deterministic state machine
// cannot do. In the unlikely event of a collision, the grant is rejected.
func (a *admitted) chooseLease() {
	grant := a.command.GetGrantLease()
	switch {
	case grant == nil || grant.GetRequest().GetId() != 0:
	case a.command.GetCompared(): // kept outside the request, because a retry gets another ID
		grant.Id = randomLeaseID()
	default:
		grant.Request.Id = randomLeaseID()
	}
}

// randomLeaseID returns a positive ID.
func randomLeaseID() int64 {
	for {
		var b [8]byte
		rand.Read(b[:]) // it never fails
		if id := int64(binary.LittleEndian.Uint64(b[:]) >> 1); id > 0 {
			return id
		}
	}
}

// KeepAliveEach renews several leases, and counts each as a separate request.
func (e *Executor) KeepAliveEach(ctx context.Context, req *flotillav1.KeepAliveRequest) (*flotillav1.KeepAliveResponse, error) {
	response, err := e.doCounted(ctx, req, len(req.GetIds()))
	return as[*flotillav1.KeepAliveResponse](response, err)
}

// Leases returns the IDs and granted TTLs of the leases that count toward a namespace's leases_max, from one consistent
// view. It uses 16 bytes per lease.
func (e *Executor) Leases(ctx context.Context, namespace string) (*internalv1.LeaseTTLsResponse, error) {
	return e.leaseTTLs(ctx, namespace, &internalv1.LeaseTTLsRequest{})
}

// KeyLeases returns the page of the leases of keys with a TTL that follows an ID. The page after the last is empty.
func (e *Executor) KeyLeases(ctx context.Context, namespace string, after int64) (*internalv1.LeaseTTLsResponse, error) {
	return e.leaseTTLs(ctx, namespace, &internalv1.LeaseTTLsRequest{KeyLeases: true, AfterId: after})
}

func (e *Executor) leaseTTLs(ctx context.Context, namespace string, which *internalv1.LeaseTTLsRequest) (*internalv1.LeaseTTLsResponse, error) {
	req := &flotillav1.ListLeasesRequest{Namespace: namespace}
	a, err := e.admit(ctx, machine.OpOf(req), req, meter.Request{Count: 1})
	if err != nil {
		return nil, err
	}
	leases, err := as[*internalv1.LeaseTTLsResponse](e.follow(ctx, &a, func(ctx context.Context) (proto.Message, error) {
		query := shards.Query{Namespace: a.route.Namespace, Epoch: a.route.Epoch, Request: which}
		return shards.Ask(ctx, e.router, a.route.Shard, a.tenant, shards.Linearizable, query)
	}))
	response := &flotillav1.ListLeasesResponse{Ids: leases.GetIds()}
	e.track(ctx, &a, response, a.answered(response, err), err, shards.Now())
	return leases, err
}
