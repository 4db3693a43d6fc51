package etcd

import (
	"context"
	"errors"
	"io"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tenancy/refusal"
)

// leaseServer serves etcdserverpb.Lease.
type leaseServer struct {
	pb.UnimplementedLeaseServer
	*Server
}

const (
	// ttlSecondsMin is the minimum TTL. As in etcd, shorter TTLs are rounded up.
	ttlSecondsMin = 2
	// ttlSecondsMax is the longest lease.
	ttlSecondsMax = 9_000_000_000
)

// LeaseGrant implements Lease.
func (s *leaseServer) LeaseGrant(ctx context.Context, r *pb.LeaseGrantRequest) (*pb.LeaseGrantResponse, error) {
	if r.GetTTL() > ttlSecondsMax {
		return nil, rpctypes.ErrGRPCLeaseTTLTooLarge
	}
	c := callerFrom(ctx)
	response, err := route.Do[*flotillav1.GrantLeaseResponse](ctx, s.exec, &flotillav1.GrantLeaseRequest{
		Namespace: c.namespace, Id: r.GetID(), Ttl: &durationpb.Duration{Seconds: max(r.GetTTL(), ttlSecondsMin)},
	})
	if err != nil {
		return nil, err
	}
	return &pb.LeaseGrantResponse{
		Header: s.header(c, response.GetRevision()), ID: response.GetId(), TTL: response.GetTtl().GetSeconds(),
	}, nil
}

// LeaseRevoke implements Lease.
func (s *leaseServer) LeaseRevoke(ctx context.Context, r *pb.LeaseRevokeRequest) (*pb.LeaseRevokeResponse, error) {
	if r.GetID() <= 0 { // non-positive IDs are never granted
		return nil, mvcc.ErrLeaseNotFound
	}
	c := callerFrom(ctx)
	response, err := route.Do[*flotillav1.RevokeLeaseResponse](ctx, s.exec, &flotillav1.RevokeLeaseRequest{
		Namespace: c.namespace, Id: r.GetID(),
	})
	if err != nil {
		return nil, err
	}
	return &pb.LeaseRevokeResponse{Header: s.header(c, response.GetRevision())}, nil
}

// LeaseTimeToLive implements Lease. A missing lease has a TTL of -1, and is not an error.
func (s *leaseServer) LeaseTimeToLive(ctx context.Context, r *pb.LeaseTimeToLiveRequest) (*pb.LeaseTimeToLiveResponse, error) {
	c := callerFrom(ctx)
	lease, err := s.getLease(ctx, c, r)
	if errors.Is(err, mvcc.ErrLeaseNotFound) {
		state, err := s.exec.State(ctx, c.namespace, shards.Serializable)
		if err != nil {
			return nil, err
		}
		return &pb.LeaseTimeToLiveResponse{Header: s.header(c, uint64(state.Revision)), ID: r.GetID(), TTL: -1}, nil
	}
	if err != nil {
		return nil, err
	}
	return &pb.LeaseTimeToLiveResponse{
		Header: s.header(c, lease.GetRevision()), ID: r.GetID(), Keys: lease.GetKeys(),
		TTL: lease.GetRemainingTtl().GetSeconds(), GrantedTTL: lease.GetGrantedTtl().GetSeconds(),
	}, nil
}

func (s *leaseServer) getLease(ctx context.Context, c *caller, r *pb.LeaseTimeToLiveRequest) (*flotillav1.GetLeaseResponse, error) {
	if r.GetID() <= 0 {
		return nil, mvcc.ErrLeaseNotFound
	}
	return route.Do[*flotillav1.GetLeaseResponse](ctx, s.exec, &flotillav1.GetLeaseRequest{
		Namespace: c.namespace, Id: r.GetID(), Keys: r.GetKeys(),
	})
}

// listedLeaseBytes estimates the memory that one lease uses in a list response.
const listedLeaseBytes = 64

// LeaseLeases implements Lease. The call has no pages, and leases_max does not limit the leases of keys with a TTL, so the
// response has the same limits as a range response.
func (s *leaseServer) LeaseLeases(ctx context.Context, _ *pb.LeaseLeasesRequest) (*pb.LeaseLeasesResponse, error) {
	c := callerFrom(ctx)
	response := new(pb.LeaseLeasesResponse)
	var after int64
	for {
		page, err := route.Do[*flotillav1.ListLeasesResponse](ctx, s.exec, &flotillav1.ListLeasesRequest{Namespace: c.namespace, AfterId: after})
		if err != nil {
			return nil, err
		}
		if response.GetHeader() == nil {
			response.Header = s.header(c, page.GetRevision())
		}
		for _, id := range page.GetIds() {
			response.Leases = append(response.Leases, &pb.LeaseStatus{ID: id})
			after = id
		}
		if !page.GetMore() {
			return response, nil
		}
		bytes := len(response.GetLeases()) * listedLeaseBytes
		if c.answer.tooLarge(bytes) {
			return nil, &refusal.Error{
				Reason: flotillav1.Reason_REASON_TOO_LARGE, Code: codes.InvalidArgument,
				Message: "the namespace has too many leases for one response, including those of keys with a TTL",
				Advice:  "list them with `flotilla lease list`",
			}
		}
		if err := c.answer.resize(bytes); err != nil {
			return nil, err
		}
	}
}

// renewalsMax limits the renewals in one batch.
const renewalsMax = 1000

// LeaseKeepAlive implements Lease. It batches pending renewals, and responds in order.
func (s *leaseServer) LeaseKeepAlive(stream grpc.BidiStreamingServer[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse]) error {
	return s.monitor(stream.Context(), "the keep-alive stream", func(g *sendMonitor) error { return s.renewAll(stream, g) })
}

func (s *leaseServer) renewAll(stream grpc.BidiStreamingServer[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse], g *sendMonitor) error {
	send := func(r *pb.LeaseKeepAliveResponse) error { return g.send(stream, r) }
	ctx := stream.Context()
	c := callerFrom(ctx)
	requests, failed := make(chan int64, renewalsMax), make(chan error, 1)
	go func() { failed <- receiveRenewals(stream, requests) }()
	for {
		select {
		case id, ok := <-requests:
			if !ok { // receiving ended, and all responses were sent
				if err := <-failed; !errors.Is(err, io.EOF) {
					return err
				}
				return nil
			}
			if err := s.resolver.auth.StillValid(ctx); err != nil {
				return err
			}
			if err := s.renew(ctx, c, waitingIDs(id, requests), send); err != nil {
				return err
			}
		case <-s.stopping:
			return shards.ErrStopping
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func receiveRenewals(stream grpc.BidiStreamingServer[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse], requests chan<- int64) (err error) {
	defer close(requests)
	defer intercept.Recovered(&err)
	for {
		r, err := stream.Recv()
		if err != nil {
			return err
		}
		select {
		case requests <- r.GetID():
		case <-stream.Context().Done():
			return stream.Context().Err()
		}
	}
}

// waitingIDs returns the first ID and those queued behind it.
func waitingIDs(first int64, requests <-chan int64) []int64 {
	ids := []int64{first}
	for len(ids) < renewalsMax {
		select {
		case id, ok := <-requests:
			if !ok {
				return ids
			}
			ids = append(ids, id)
		default:
			return ids
		}
	}
	return ids
}

// renewalWaitMax is how long renewals wait for their tenant's rate.
const renewalWaitMax = 5 * time.Second

// keepAlive renews leases, and waits for the tenant's rate limit if necessary. If the stream failed instead, etcd
// clients would consider all their leases lost.
func (s *leaseServer) keepAlive(ctx context.Context, request *flotillav1.KeepAliveRequest) (*flotillav1.KeepAliveResponse, error) {
	for until := time.Now().Add(renewalWaitMax); ; {
		response, err := s.exec.KeepAliveEach(ctx, proto.CloneOf(request))
		refused, ok := errors.AsType[*tenancy.QuotaError](err)
		if !ok || refused.RetryAfter == 0 || time.Now().Add(refused.RetryAfter).After(until) {
			return response, err
		}
		select {
		case <-time.After(refused.RetryAfter):
		case <-s.stopping:
			return nil, shards.ErrStopping
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// renew renews leases and sends a response for each. A missing lease gets a TTL of 0.
func (s *leaseServer) renew(ctx context.Context, c *caller, ids []int64, send func(*pb.LeaseKeepAliveResponse) error) error {
	request := &flotillav1.KeepAliveRequest{Namespace: c.namespace}
	for _, id := range ids {
		if id > 0 {
			request.Ids = append(request.Ids, id)
		}
	}
	response := new(flotillav1.KeepAliveResponse)
	if len(request.GetIds()) > 0 {
		var err error
		if response, err = s.keepAlive(ctx, request); err != nil {
			return err
		}
	} else {
		state, err := s.exec.State(ctx, c.namespace, shards.Serializable)
		if err != nil {
			return err
		}
		response.Revision = uint64(state.Revision)
	}
	kept := response.GetLeases()
	for _, id := range ids {
		answer := &pb.LeaseKeepAliveResponse{Header: s.header(c, response.GetRevision()), ID: id}
		if id > 0 {
			answer.TTL = kept[0].GetTtl().GetSeconds()
			kept = kept[1:]
		}
		if err := send(answer); err != nil {
			return err
		}
	}
	return nil
}
