package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/tenancy"
)

// readNamespaceCopies adds the namespaces of the local replicas to the report.
func (r *Recovery) readNamespaceCopies() {
	for i := range r.report.Shards {
		s := &r.report.Shards[i]
		if s.Replica == 0 {
			continue
		}
		var err error
		if s.NamespaceCopies, err = copiesIn(r.store.Shard(s.Shard)); err != nil { // another node may have an intact replica
			s.NamespaceCopies = nil
			r.cfg.Log.Error("cannot list the namespaces of a shard", "shard_id", s.Shard, "err", err)
		}
	}
}

func copiesIn(shard *store.Shard) (map[tenancy.NamespaceID]machine.NamespaceCopy, error) {
	ids, err := shard.Namespaces()
	held, view := make(map[tenancy.NamespaceID]machine.NamespaceCopy, len(ids)), shard.NewView()
	for i := 0; i < len(ids) && err == nil; i++ {
		held[ids[i]], err = machine.NamespaceCopyOf(view, ids[i])
	}
	return held, errors.Join(err, view.Close())
}

// keptNamespaceCopies returns the copies of the replicas from which the shards continue, or nil if some are unknown.
// It also returns the shards that will still apply log entries when they are recovered on another node.
func (r *Recovery) keptNamespaceCopies() (held namespaces.Copies, pending []shards.ShardID) {
	held = make(namespaces.Copies)
	for _, s := range r.report.Shards {
		if s.Empty {
			continue
		}
		for _, report := range append([]*Report{&r.report}, r.cfg.With...) {
			if kept := report.shard(s.Shard); kept != nil && report.NodeID == s.Kept {
				held[shards.ShardID(s.Shard)] = kept.NamespaceCopies
				if s.Kept != r.report.NodeID && kept.LastIndex > kept.CommittedIndex {
					pending = append(pending, shards.ShardID(s.Shard))
				}
			}
		}
		if held[shards.ShardID(s.Shard)] == nil {
			return nil, nil
		}
	}
	return held, pending
}

// checkMoves reports the namespaces whose move the surviving replicas have missed, and repairs their routes unless it is a dry run.
func (r *Recovery) checkMoves(ctx context.Context, host catalog.Host, dryRun bool) error {
	held, pending := r.keptNamespaceCopies()
	if r.report.MovesUnchecked = held == nil; held == nil {
		return nil
	}
	cat, err := r.catalog(host)
	if err != nil {
		return err
	}
	if r.report.MissedMoves, err = cat.RepairRoutes(ctx, held, pending, dryRun); err != nil {
		return fmt.Errorf("check namespace moves: %w", err)
	}
	if dryRun {
		return nil
	}
	surplus, err := cat.SurplusCopies(ctx, held)
	if err != nil {
		return fmt.Errorf("check namespace moves: %w", err)
	}
	for id, epochs := range surplus {
		r.report.shard(uint64(id)).Surplus = epochs
	}
	return nil
}

// dropRows is how many rows one command deletes.
const dropRows = 1000

// dropSurplus deletes the surplus copies from the shards that are recovered on this node.
func (r *Recovery) dropSurplus(ctx context.Context) error {
	cat, err := r.catalog(r.host)
	if err != nil {
		return err
	}
	for _, s := range cmp.Or(r.cfg.After, &r.report).Shards {
		if s.Kept != r.report.NodeID {
			continue
		}
		for id, epoch := range s.Surplus {
			for more := true; more; {
				// The copy is never served, so it must not prevent the recovery.
				if more, err = cat.DropMoved(ctx, namespaces.Route{Namespace: id, Shard: shards.ShardID(s.Shard), Epoch: epoch}, dropRows); err != nil {
					r.cfg.Log.Error("cannot delete an outdated copy of a namespace", "shard_id", s.Shard, "namespace_id", uint64(id), "err", err)
				}
			}
		}
	}
	return ctx.Err()
}
