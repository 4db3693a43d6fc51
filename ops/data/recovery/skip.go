package recovery

import (
	"cmp"
	"context"
	"fmt"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/shards"
)

// planSkip copies the information that skipLost needs from the catalog into the report, because nodes that are recovered later
// cannot read the catalog.
func (r *Recovery) planSkip(ctx context.Context, cat *catalog.Catalog) error {
	floor, namespaces, err := cat.SkipLost(ctx)
	if err != nil {
		return fmt.Errorf("choose the next revision: %w", err)
	}
	r.report.RevisionFloor = floor
	for i := range r.report.Shards {
		r.report.Shards[i].Namespaces = namespaces[shards.ShardID(r.report.Shards[i].Shard)]
	}
	return nil
}

// skipLost raises the revision and the fencing token of every namespace that is recovered on this node, and invalidates its fencing
// tokens and receipts. The new values are higher than any that a lost write can have used, so no value is issued twice.
func (r *Recovery) skipLost(ctx context.Context) error {
	plan := cmp.Or(r.cfg.After, &r.report)
	for _, s := range r.report.Shards {
		if s.Kept != r.report.NodeID || s.Empty {
			continue
		}
		planned := plan.shard(s.Shard)
		if err := r.host.SkipLost(ctx, shards.ShardID(s.Shard), plan.RevisionFloor, planned.Namespaces); err != nil {
			return err
		}
		// Compact the log up to a snapshot, so that new replicas receive a copy of the state instead of replaying the log. They may
		// run a version that does not know the command.
		if _, err := r.host.ShortenLog(ctx, shards.ShardID(s.Shard)); err != nil {
			return err
		}
		planned.Namespaces = nil // the list is no longer needed in the report, because no other node recovers this shard
	}
	return nil
}

// skipObstacles reports store damage that would make skipLost fail. Such damage must be detected before the recovery starts,
// because by the time skipLost runs, the node can no longer start normally.
func (r *Recovery) skipObstacles() (obstacles []string) {
	damage := r.store.Damage()
	for _, s := range r.report.Shards {
		if damage == nil || s.Kept != r.report.NodeID || s.Empty {
			continue
		}
		if _, err := r.store.Shard(s.Shard).Namespaces(); err != nil {
			obstacles = append(obstacles, fmt.Sprintf("%s is damaged, and the revisions of shard %d cannot be read: use another node, or restore a backup", r.inOriginal(damage.File), s.Shard))
		}
	}
	return obstacles
}
