package peer

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// These headers name the cluster and node that a stream is meant for. The receiving node checks them, because an address may have
// been reassigned to another node, even to a node in a different cluster that uses the same namespace IDs. Without the check,
// that node would respond with the wrong data.
const (
	clusterHeader = "flotilla-cluster"
	nodeHeader    = "flotilla-node"
)

// introduce returns an interceptor that adds the target cluster and node to the headers of each stream.
func introduce(cluster, node string) grpc.StreamClientInterceptor {
	return func(
		ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, open grpc.Streamer, opts ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		return open(introduced(ctx, cluster, node), desc, conn, method, opts...)
	}
}

// introduced adds the target cluster and node to the outgoing metadata of ctx.
func introduced(ctx context.Context, cluster, node string) context.Context {
	return metadata.AppendToOutgoingContext(ctx, clusterHeader, cluster, nodeHeader, node)
}

// admit rejects a call if it is meant for another node or if this node is stopping. It runs before the server sends the
// header that the client waits for, so a rejected stream has not carried any operations.
func (s *Server) admit(ctx context.Context) error {
	if s.isStopping() {
		return errStopping
	}
	switch {
	case s.cfg.NodeID == "":
		return nil
	case headerOf(ctx, clusterHeader) != s.cfg.ClusterID:
		return status.Errorf(codes.FailedPrecondition, "this node belongs to cluster %s, but the caller expected cluster %q", s.cfg.ClusterID, headerOf(ctx, clusterHeader))
	case headerOf(ctx, nodeHeader) != s.cfg.NodeID:
		return status.Errorf(codes.FailedPrecondition, "this is node %s, but the caller expected %q", s.cfg.NodeID, headerOf(ctx, nodeHeader))
	}
	return nil
}

func headerOf(ctx context.Context, header string) string {
	if values := metadata.ValueFromIncomingContext(ctx, header); len(values) == 1 {
		return values[0]
	}
	return ""
}
