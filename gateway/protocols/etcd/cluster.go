package etcd

import (
	"context"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// clusterServer serves etcdserverpb.Cluster. Its members are the Flotilla nodes, which placement manages.
type clusterServer struct {
	pb.UnimplementedClusterServer
	*Server
}

// Member is a node that serves the etcd v3 API.
type Member struct {
	// NodeID is the node's ID, and Name its display name.
	NodeID, Name string
	// URL is where clients reach it.
	URL string
}

// MemberList implements Cluster. Clients never use the peer ports, so each member reports its client URL as its peer URL.
//
// If the address selects a namespace, it is listed as the only member. Other addresses would send a client that syncs its
// endpoints to a different namespace.
func (s *clusterServer) MemberList(ctx context.Context, _ *pb.MemberListRequest) (*pb.MemberListResponse, error) {
	response := &pb.MemberListResponse{Header: s.header(callerFrom(ctx), 0)}
	for _, m := range s.cfg.Members() {
		if s.resolver.namespaces.chosen(ctx) != "" {
			if m.NodeID != s.cfg.NodeID {
				continue
			}
			m.URL = s.askedURL(ctx)
		}
		response.Members = append(response.Members, &pb.Member{
			ID: memberOf(m.NodeID), Name: m.Name, ClientURLs: []string{m.URL}, PeerURLs: []string{m.URL},
		})
	}
	return response, nil
}

var errPlacement = status.Error(codes.Unimplemented,
	"flotilla: clients cannot change members: operators manage the cluster's nodes")

// MemberAdd implements Cluster. It always fails.
func (*clusterServer) MemberAdd(context.Context, *pb.MemberAddRequest) (*pb.MemberAddResponse, error) {
	return nil, errPlacement
}

// MemberRemove implements Cluster. It always fails.
func (*clusterServer) MemberRemove(context.Context, *pb.MemberRemoveRequest) (*pb.MemberRemoveResponse, error) {
	return nil, errPlacement
}

// MemberUpdate implements Cluster. It always fails.
func (*clusterServer) MemberUpdate(context.Context, *pb.MemberUpdateRequest) (*pb.MemberUpdateResponse, error) {
	return nil, errPlacement
}

// MemberPromote implements Cluster. It always fails.
func (*clusterServer) MemberPromote(context.Context, *pb.MemberPromoteRequest) (*pb.MemberPromoteResponse, error) {
	return nil, errPlacement
}
