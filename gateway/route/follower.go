package route

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

// followerTimeout is how long to wait for a follower before trying another replica.
const followerTimeout = 2 * time.Second

// followerReader sends queries to an up-to-date follower if possible, to offload the leader. It is used to
// read whole namespaces.
type followerReader struct{ *Router }

// asked selects the querier for an internal request.
func (r *Router) asked(request proto.Message) shards.Querier {
	if export, ok := request.(*internalv1.ExportNamespace); ok && export.GetWhole() && r.cfg.Remote != nil {
		return followerReader{r}
	}
	return r
}

// QueryBatch implements shards.Querier.
func (a followerReader) QueryBatch(ctx context.Context, shard shards.ShardID, batch *shards.QueryBatch) error {
	leader := a.target(shard)
	for _, node := range a.cfg.Directory.Hosts(shard) {
		if node != leader {
			if a.once(ctx, node, shard, batch) == nil {
				return nil
			}
			break // fall back on any error
		}
	}
	return a.Router.QueryBatch(ctx, shard, batch)
}

func (a followerReader) once(ctx context.Context, node string, shard shards.ShardID, batch *shards.QueryBatch) error {
	ctx, cancel := context.WithTimeout(ctx, followerTimeout)
	defer cancel()
	if node == a.cfg.NodeID {
		return a.queryLocal(ctx, shard, batch)
	}
	return a.queryRemote(ctx, node, shard, batch)
}
