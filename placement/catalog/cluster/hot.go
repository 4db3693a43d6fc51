package cluster

import (
	"context"
	"time"

	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
)

// ShardState describes a data shard as a home for namespaces.
type ShardState struct {
	Shard      shards.ShardID
	Namespaces uint64
	// Unavailable is true if the shard is known to have halted or to have no leader.
	Unavailable bool
}

// ShardStates lists the data shards that are not being removed.
func (c *Topology) ShardStates(ctx context.Context) ([]ShardState, error) {
	list, err := c.allocator.DataShards(ctx)
	var states []ShardState
	for _, s := range Staying(list) {
		states = append(states, ShardState{s.ID, s.Message.GetNamespaces(), c.allocator.unavailable(s)})
	}
	return states, err
}

// hotFor is how long new namespaces avoid a shard after MarkHot.
const hotFor = 10 * time.Minute

// MarkHot makes new namespaces avoid a shard for the next five to ten minutes. Without that, a shard that a busy namespace has to
// itself would get all new namespaces, because it has the fewest.
func (c *Topology) MarkHot(ctx context.Context, id shards.ShardID) error {
	return store.ChangeOne(ctx, c.store, store.ShardKey(id), func(r store.Record[*internalv1.ShardRecord]) (bool, error) {
		if !r.Exists() || c.allocator.hotTimeLeft(r.Message) > hotFor/2 {
			return false, nil
		}
		r.Message.HotUntilMs = uint64(c.clock.Now().Add(hotFor).UnixMilli())
		return true, nil
	})
}
