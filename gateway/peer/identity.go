package peer

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// These identify a stream's target. An address may now belong to another node, even in a cluster with the
// same namespace IDs, which would respond with the wrong data.
const (
	clusterHeader = "flotilla-cluster"
	nodeHeader    = "flotilla-node"
)

// introduce adds the target cluster and node to each stream.
func introduce(cluster, node string) grpc.StreamClientInterceptor {
	return func(
		ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		return open(introduced(ctx, cluster, node), desc, conn, method, opts...)
	}
}

// introduced is the context of a call that is for a node of a cluster.
func introduced(ctx context.Context, cluster, node string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, clusterHeader, cluster, nodeHeader, node)
}

// admit rejects a stream meant for another node. It runs before the header that the caller waits for, so no
// request has been sent.
func (s *Server) admit(ctx context.Context) error {
	if s.isStopping() {
		return errStopping
	}
	named := func(header string) string {
		md, _ := metadata.FromIncomingContext(ctx)
		if values := md.Get(header); len(values) == 1 {
			return values[0]
		}
		return ""
	}
	switch {
	case s.cfg.NodeID == "":
		return nil
	case named(clusterHeader) != s.cfg.ClusterID:
		return status.Errorf(codes.FailedPrecondition, "this node belongs to cluster %s, but the caller expected cluster %q", s.cfg.ClusterID, named(clusterHeader))
	case named(nodeHeader) != s.cfg.NodeID:
		return status.Errorf(codes.FailedPrecondition, "this is node %s, but the caller expected %q", s.cfg.NodeID, named(nodeHeader))
	}
	return nil
}
