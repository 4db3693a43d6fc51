package node

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/ops/data/rollback"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
	"github.com/flotillakv/flotilla/shards"
)

// membershipServer extends placement's membership service with the calls that this package implements.
type membershipServer struct {
	internalv1grpc.MembershipServiceServer
	*localNode
	peers     *peerClient
	storage   *storage
	rollback  *rollback.Check
	scrubs    *scrubService
	load      *loadMonitor
	check     *selfCheck
	inspector *inspector
	routing   *routing
}

// Hello implements internalv1grpc.MembershipServiceServer.
func (m *membershipServer) Hello(ctx context.Context, req *internalv1.HelloRequest) (*internalv1.HelloResponse, error) {
	response, err := m.MembershipServiceServer.Hello(ctx, req)
	if err != nil {
		return nil, err
	}
	if req.GetClusterId() == m.clusterID() {
		m.peers.addAnnouncement(req.GetNodeId(), req.GetNode())
		response.EncryptedJoinSecret = m.peers.auth.shareJoinSecret(req.GetNodeId())
	}
	response.Node, response.Seen = m.peers.record(), m.peers.announced.newerThan(m.directory.Nodes())
	m.rollback.Describe(req.GetNodeId(), response)
	return response, nil
}

// Inspect implements internalv1grpc.MembershipServiceServer.
func (m *membershipServer) Inspect(ctx context.Context, req *internalv1.InspectRequest) (*internalv1.InspectResponse, error) {
	if req.GetNodeId() != m.id() {
		return nil, status.Error(codes.NotFound, "another node has its address now")
	}
	return &internalv1.InspectResponse{Files: m.inspector.inspect(ctx, req.GetProfileSeconds())}, nil
}

// Load implements internalv1grpc.MembershipServiceServer.
func (m *membershipServer) Load(ctx context.Context, req *internalv1.LoadRequest) (*internalv1.LoadResponse, error) {
	if req.GetHealth() {
		return &internalv1.LoadResponse{NodeId: m.id(), Health: m.check.report(ctx)}, nil
	}
	return m.load.current(), nil
}

// ShortenLog implements internalv1grpc.MembershipServiceServer.
func (m *membershipServer) ShortenLog(ctx context.Context, req *internalv1.ShortenLogRequest) (*internalv1.ShortenLogResponse, error) {
	done, err := m.storage.shortenLog(ctx, shards.ShardID(req.GetShard()))
	if err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	return done, nil
}

// Scrub implements internalv1grpc.MembershipServiceServer.
func (m *membershipServer) Scrub(ctx context.Context, req *internalv1.ScrubRequest) (*internalv1.ScrubResponse, error) {
	if req.GetNodeId() != m.id() {
		return nil, status.Error(codes.NotFound, "another node has its address now")
	}
	return m.scrubs.scrub(ctx, req), nil
}
