package recovery

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/flotillakv/flotilla/catalog"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/tenancy"
)

// skipBatch is how many namespaces are changed in one batch.
const skipBatch = 1000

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

// skipLost stops the Raft engine, and then raises the revision and the fencing token of every namespace that is recovered on this
// node. The new values are higher than any that a lost write can have used, so no value is issued twice.
func (r *Recovery) skipLost(ctx context.Context) error {
	plan := &r.report
	if r.cfg.After != nil {
		plan = r.cfg.After
	}

	var kept []*Shard
	for _, s := range r.report.Shards {
		if s.Kept != r.report.NodeID || s.Empty {
			continue
		}
		// The revision change bypasses the log. Compact the log up to a snapshot, so that new replicas receive a copy of the
		// state instead of replaying the log.
		if _, err := r.host.ShortenLog(ctx, shards.ShardID(s.Shard)); err != nil {
			return err
		}
		kept = append(kept, plan.shard(s.Shard))
	}

	if err := r.stopHost(); err != nil {
		return err
	}
	for _, s := range kept {
		if err := skipInShard(r.ctx, r.store.Shard(s.Shard), s.Namespaces, plan.RevisionFloor); err != nil {
			return fmt.Errorf("move the revisions of shard %d forward: %w", s.Shard, err)
		}
		s.Namespaces = nil // the list is no longer needed in the report, because no other node recovers this shard
	}
	return nil
}

// skipInShard advances the revisions of a shard's namespaces. It covers both the namespaces listed in the catalog, which may have
// lost all their rows, and those that have rows in the shard, which may have only just moved here.
func skipInShard(ctx context.Context, shard *store.Shard, listed []tenancy.NamespaceID, floor uint64) error {
	ids, err := shard.Namespaces()
	if err != nil {
		return err
	}
	ids = slices.DeleteFunc(append(ids, listed...), func(id tenancy.NamespaceID) bool {
		return id == tenancy.SystemNamespace || id == tenancy.LedgerNamespace // no client sees their revisions
	})
	slices.Sort(ids)
	m, view := machine.New(), shard.NewView()
	_, err = m.Load(view)
	if err := errors.Join(err, view.Close()); err != nil {
		return err
	}
	for part := range slices.Chunk(slices.Compact(ids), skipBatch) {
		batch := shard.NewBatch()
		if err := errors.Join(skipInBatch(m, batch, part, floor), batch.Close(), ctx.Err()); err != nil {
			return err
		}
	}
	return shard.Flush()
}

func skipInBatch(m *machine.Machine, batch *store.Batch, ids []tenancy.NamespaceID, floor uint64) error {
	for _, id := range ids {
		if err := m.SkipLost(batch, id, floor); err != nil {
			return err
		}
	}
	if _, err := m.Finish(batch, nil); err != nil {
		return err
	}
	return batch.Commit()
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
