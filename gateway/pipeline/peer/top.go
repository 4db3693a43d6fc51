package peer

import (
	"context"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
)

// Summarize returns a node's recent traffic. It fails like Take.
func (p *Pool) Summarize(ctx context.Context, node string, request *internalv1.SummarizeRequest) (*internalv1.SummarizeResponse, error) {
	l, err := p.link(node)
	if err != nil {
		return nil, err
	}
	return internalv1grpc.NewTopServiceClient(l.connection()).Summarize(introduced(ctx, p.cfg.ClusterID, node), request)
}
