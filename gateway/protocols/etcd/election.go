package etcd

import (
	"context"

	"connectrpc.com/connect"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"

	"github.com/flotillakv/flotilla/gateway/pipeline/apierr"
	"github.com/flotillakv/flotilla/gateway/pipeline/intercept"
	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/proto/gen/etcd/v3electionpb"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/watch"
)

// electionServer serves v3electionpb.Election.
type electionServer struct{ queues queues }

// electionService describes v3electionpb.Election to grpc.
func electionService() *grpc.ServiceDesc {
	const name = "v3electionpb.Election"
	return &grpc.ServiceDesc{
		ServiceName: name, HandlerType: (*any)(nil), Metadata: "etcd/v3electionpb/v3election.proto",
		Methods: []grpc.MethodDesc{
			unaryMethod(name, "Campaign", (*electionServer).campaign),
			unaryMethod(name, "Proclaim", (*electionServer).proclaim),
			unaryMethod(name, "Leader", (*electionServer).leader),
			unaryMethod(name, "Resign", (*electionServer).resign),
		},
		Streams: []grpc.StreamDesc{{
			StreamName: "Observe", ServerStreams: true,
			Handler: func(srv any, stream grpc.ServerStream) error {
				request := new(v3electionpb.LeaderRequest)
				if err := stream.RecvMsg(request); err != nil {
					return err
				}
				ctx, _ := meter.WithCall(stream.Context())
				server := srv.(*electionServer) //nolint:forcetypeassert,errcheck // it was registered as such
				return server.queues.monitor(ctx, "the election", func(g *sendMonitor) error {
					return withoutCode(intercept.Interruptible(ctx, func(ctx context.Context) error {
						return server.observe(ctx, request, func(r *v3electionpb.LeaderResponse) error { return g.send(stream, r) })
					}))
				})
			},
		}},
	}
}

// campaign waits until the caller is the leader. A caller that disconnects loses its position.
func (s *electionServer) campaign(ctx context.Context, r *v3electionpb.CampaignRequest) (*v3electionpb.CampaignResponse, error) {
	response, err := s.win(ctx, r)
	return response, withoutCode(err)
}

func (s *electionServer) win(ctx context.Context, r *v3electionpb.CampaignRequest) (*v3electionpb.CampaignResponse, error) {
	lease, err := s.queues.session(ctx, r.GetLease())
	if err != nil {
		return nil, err
	}
	p, err := s.queues.join(ctx, r.GetName(), lease, r.GetValue(), false)
	if err != nil {
		return nil, err
	}
	won, _, err := s.queues.waitFirst(ctx, p)
	if err != nil {
		// Only a caller that is expected to retry, for example on another node, keeps its position.
		if code := apierr.CodeOf(err); ctx.Err() != nil || code == connect.CodeUnauthenticated || code == connect.CodePermissionDenied || code == connect.CodeResourceExhausted {
			s.queues.leave(ctx, p)
		}
		return nil, err
	}
	if !won {
		return nil, errNotLeader
	}
	leader := &v3electionpb.LeaderKey{Name: r.GetName(), Key: p.key, Rev: p.revision, Lease: lease}
	return &v3electionpb.CampaignResponse{Header: p.header, Leader: leader}, nil
}

// proclaim changes the leader's value.
func (s *electionServer) proclaim(ctx context.Context, r *v3electionpb.ProclaimRequest) (*v3electionpb.ProclaimResponse, error) {
	leader := r.GetLeader()
	if leader == nil {
		return nil, errMissingLeaderKey
	}
	lease, err := s.queues.session(ctx, leader.GetLease())
	if err != nil {
		return nil, withoutCode(err)
	}
	response, err := s.queues.kv().Txn(ctx, &pb.TxnRequest{
		Compare: []*pb.Compare{createdAt(leader.GetKey(), leader.GetRev())},
		Success: []*pb.RequestOp{putOperation(&pb.PutRequest{Key: leader.GetKey(), Value: r.GetValue(), Lease: lease})},
	})
	if err != nil {
		return nil, withoutCode(err)
	}
	if !response.GetSucceeded() {
		return nil, errNotLeader
	}
	return &v3electionpb.ProclaimResponse{Header: response.GetHeader()}, nil
}

// resign gives up leadership. It does nothing if the caller is not the leader.
func (s *electionServer) resign(ctx context.Context, r *v3electionpb.ResignRequest) (*v3electionpb.ResignResponse, error) {
	leader := r.GetLeader()
	if leader == nil {
		return nil, errMissingLeaderKey
	}
	response, err := s.queues.kv().Txn(ctx, &pb.TxnRequest{
		Compare: []*pb.Compare{createdAt(leader.GetKey(), leader.GetRev())},
		Success: []*pb.RequestOp{deleteOperation(leader.GetKey())},
	})
	if err != nil {
		return nil, withoutCode(err)
	}
	return &v3electionpb.ResignResponse{Header: response.GetHeader()}, nil
}

// leader returns the current leader.
func (s *electionServer) leader(ctx context.Context, r *v3electionpb.LeaderRequest) (*v3electionpb.LeaderResponse, error) {
	kv, header, err := s.queues.first(ctx, r.GetName())
	if err != nil {
		return nil, withoutCode(err)
	}
	if kv == nil {
		return nil, errNoLeader
	}
	return &v3electionpb.LeaderResponse{Header: header, Kv: kv}, nil
}

// observe streams each leader and its values until the client disconnects.
func (s *electionServer) observe(ctx context.Context, r *v3electionpb.LeaderRequest, send func(*v3electionpb.LeaderResponse) error) error {
	for {
		kv, header, err := s.queues.first(ctx, r.GetName())
		if err != nil {
			return err
		}
		if kv == nil {
			if kv, header, err = s.awaitCandidate(ctx, r.GetName(), header); err != nil {
				return err
			}
		}
		if err := send(&v3electionpb.LeaderResponse{Header: header, Kv: kv}); err != nil {
			return err
		}
		if err := s.observeOne(ctx, kv.GetKey(), header, send); err != nil {
			return err
		}
	}
}

// awaitCandidate waits for the first key of an empty election.
func (s *electionServer) awaitCandidate(ctx context.Context, name []byte, header *pb.ResponseHeader) (kv *mvccpb.KeyValue, _ *pb.ResponseHeader, err error) {
	prefix := queuePrefix(name)
	err = s.queues.follow(ctx, &flotillav1.WatchCreate{
		Target:        &flotillav1.WatchCreate_Range{Range: keyRange(prefix, prefixEnd(prefix))},
		StartRevision: uint64(header.GetRevision()), NoDelete: true,
	}, func(e *watch.Event) (bool, error) {
		kv = keyValue(e.KeyValue())
		return true, nil
	})
	header.Revision = kv.GetModRevision()
	return kv, header, err
}

// observeOne streams a leader's values until its key is deleted.
func (s *electionServer) observeOne(ctx context.Context, key []byte, header *pb.ResponseHeader, send func(*v3electionpb.LeaderResponse) error) error {
	c := callerFrom(ctx)
	return s.queues.follow(ctx, &flotillav1.WatchCreate{
		Target: &flotillav1.WatchCreate_Key{Key: key}, StartRevision: uint64(header.GetRevision() + 1),
	}, func(e *watch.Event) (bool, error) {
		if e.IsDelete() {
			return true, nil
		}
		return false, send(&v3electionpb.LeaderResponse{
			Header: s.queues.header(c, uint64(e.Revision)), Kv: keyValue(e.KeyValue()),
		})
	})
}
