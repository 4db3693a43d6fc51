package route

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

// preferredTimeout is how long to wait for the preferred replica before trying another replica.
const preferredTimeout = 2 * time.Second

// exportReader sends the queries that export a namespace to the replica that suits them best. A backup prefers a follower, to
// offload the leader. A move prefers the leader, which throttles the namespace's writes if the copy falls behind.
type exportReader struct {
	*Router
	fromLeader bool
}

// querierFor selects the querier for an internal request.
func (r *Router) querierFor(request proto.Message) shards.Querier {
	if export, ok := request.(*internalv1.ExportNamespace); ok && !export.GetIssued() && r.cfg.Remote != nil {
		return exportReader{Router: r, fromLeader: !export.GetWhole()}
	}
	return r
}

// QueryBatch implements shards.Querier.
func (a exportReader) QueryBatch(ctx context.Context, shard shards.ShardID, batch *shards.QueryBatch) error {
	leader := a.target(shard)
	for _, node := range a.cfg.Directory.Hosts(shard) {
		if (node == leader) == a.fromLeader {
			if a.once(ctx, node, shard, batch) == nil {
				return nil
			}
			break // fall back on any error
		}
	}
	return a.Router.QueryBatch(ctx, shard, batch)
}

func (a exportReader) once(ctx context.Context, node string, shard shards.ShardID, batch *shards.QueryBatch) error {
	ctx, cancel := context.WithTimeout(ctx, preferredTimeout)
	defer cancel()
	if node == a.cfg.NodeID {
		return a.queryLocal(ctx, shard, batch)
	}
	return a.queryRemote(ctx, node, shard, batch)
}
