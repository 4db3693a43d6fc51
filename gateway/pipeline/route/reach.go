package route

import (
	"context"
	"errors"
	"time"

	"github.com/flotillakv/flotilla/gateway/pipeline/internal/reach"
	"github.com/flotillakv/flotilla/gateway/pipeline/retry"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// probeTimeout is longer than a failover takes, and leaves clients time to continue on another node within 10 s.
const probeTimeout = 5 * time.Second

// monitor calls cutOff whenever this node has been unable to reach a shard's leader for probeTimeout, until stop is called.
// It returns reach.ErrCutOff if that is already the case.
func (r *Router) monitor(shard shards.ShardID, cutOff func()) (stop func(), err error) {
	if r.cfg.Remote == nil {
		return func() {}, nil
	}
	if r.isCutOff(shard) {
		return nil, reach.ErrCutOff
	}
	return r.reach.Subscribe(shard, cutOff), nil
}

// isCutOff reports whether this node is known to be cut off from a shard's leader. A local replica notices a recovery first.
func (r *Router) isCutOff(shard shards.ShardID) bool {
	return r.cfg.Remote != nil && r.reach.IsCutOff(shard) && !r.knowsLeader(shard)
}

// probe implements reach.Probe.
func (r *Router) probe(ctx context.Context, shard shards.ShardID) bool {
	if r.cfg.Local.LeadsQuorum(shard) || r.readsWithin(ctx, shard, probeTimeout) {
		return true
	}
	// The read may have spent its time on failed nodes while a new leader was elected.
	return r.knowsLeader(shard) && r.readsWithin(ctx, shard, currentMax)
}

// readsWithin reports whether any replica responds to a linearizable read. A rejection counts as a response.
func (r *Router) readsWithin(ctx context.Context, shard shards.ShardID, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_, err := r.Query(ctx, shard, tenancy.SystemNamespace, shards.Linearizable, &flotillav1.GetRequest{Key: []byte{0}})
	return ctx.Err() == nil && !retry.NotApplied(err) && !errors.Is(err, context.DeadlineExceeded)
}

func (r *Router) knowsLeader(shard shards.ShardID) bool {
	leader, _ := r.cfg.Local.Leader(shard)
	return leader != ""
}
