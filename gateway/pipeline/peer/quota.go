package peer

import (
	"context"
	"strings"

	"google.golang.org/grpc"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
)

// Take reports rate limit usage to the node that manages those limits, and requests more tokens. The error is
// *shards.UnreachableError if the node's address is unknown. Otherwise it is the error of the RPC.
func (p *Pool) Take(ctx context.Context, node string, request *internalv1.TakeRequest) (*internalv1.TakeResponse, error) {
	l, err := p.link(node)
	if err != nil {
		return nil, err
	}
	return internalv1grpc.NewQuotaServiceClient(l.connection()).Take(introduced(ctx, p.cfg.ClusterID, node), request)
}

// quotaPrefix is the common prefix of the full method names of QuotaService.
const quotaPrefix = "/flotilla.internal.v1.QuotaService/"

// admitUnary rejects quota, top and report calls that are meant for another node. Membership calls are not checked, because a joining node
// does not know the identity of the node that it contacts.
func (s *Server) admitUnary(ctx context.Context, info *grpc.UnaryServerInfo) error {
	if !strings.HasPrefix(info.FullMethod, quotaPrefix) && info.FullMethod != internalv1grpc.TopService_Summarize_FullMethodName &&
		info.FullMethod != internalv1grpc.ReportService_ListWatchers_FullMethodName {
		return nil
	}
	return s.admit(ctx)
}
