package namespaces

import (
	"context"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/internal/rules"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// CleanupFor returns nil unless a shard is tracking a namespace's changes. Otherwise it returns the record of a backup that has timed
// out, which the mover will end. Sending STAY without a record would be unsafe: the next move uses the same epoch, and a delayed
// step would stop its tracking.
func (c *MoveTable) CleanupFor(ctx context.Context, tenant, name string, at Route) (*internalv1.NamespaceMoveRecord, error) {
	state, err := c.client.StateOf(ctx, at.Shard, at.Namespace)
	if err != nil || state.GetMove().GetStage() != internalv1.NamespaceMoveStage_NAMESPACE_MOVE_STAGE_FOLLOWED {
		return nil, err
	}
	return &internalv1.NamespaceMoveRecord{
		Tenant: tenant, Namespace: name, FromShardId: uint64(at.Shard), Epoch: at.Epoch,
		State: rules.MoveCopying, SinceMs: c.clock.NowMS(), By: audit.ActorOf(ctx), Reason: "an earlier backup or move is being cleaned up",
	}, nil
}
