package peer

import (
	"context"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1/internalv1grpc"
)

// ListWatchers returns a node's watchers of a configuration document. It fails like Take.
func (p *Pool) ListWatchers(ctx context.Context, node string, request *internalv1.ListWatchersRequest) (*internalv1.ListWatchersResponse, error) {
	l, err := p.link(node)
	if err != nil {
		return nil, err
	}
	return internalv1grpc.NewReportServiceClient(l.connection()).ListWatchers(introduced(ctx, p.cfg.ClusterID, node), request)
}
