package recovery

import (
	"context"
	"errors"
	"fmt"

	"github.com/flotillakv/flotilla/catalog"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/tenancy"
)

// readHoldings adds the namespaces of the local replicas to the report.
func (r *Recovery) readHoldings() {
	for i := range r.report.Shards {
		s := &r.report.Shards[i]
		if s.Replica == 0 {
			continue
		}
		var err error
		if s.Holdings, err = holdingsIn(r.store.Shard(s.Shard)); err != nil { // another node may have an intact replica
			s.Holdings = nil
			r.cfg.Log.Error("cannot list the namespaces of a shard", "shard_id", s.Shard, "err", err)
		}
	}
}

func holdingsIn(shard *store.Shard) (map[tenancy.NamespaceID]machine.Holding, error) {
	ids, err := shard.Namespaces()
	held, view := make(map[tenancy.NamespaceID]machine.Holding, len(ids)), shard.NewView()
	for i := 0; i < len(ids) && err == nil; i++ {
		held[ids[i]], err = machine.HoldingOf(view, ids[i])
	}
	return held, errors.Join(err, view.Close())
}

// keptHoldings returns the holdings of the replicas from which the shards continue, or nil if some are unknown.
func (r *Recovery) keptHoldings() catalog.Holdings {
	held := make(catalog.Holdings)
	for _, s := range r.report.Shards {
		if s.Empty {
			continue
		}
		for _, report := range append([]*Report{&r.report}, r.cfg.With...) {
			if kept := report.shard(s.Shard); kept != nil && report.NodeID == s.Kept {
				held[shards.ShardID(s.Shard)] = kept.Holdings
			}
		}
		if held[shards.ShardID(s.Shard)] == nil {
			return nil
		}
	}
	return held
}

// checkMoves reports the namespaces whose move the surviving replicas have missed, and repairs their routes unless it is a dry run.
func (r *Recovery) checkMoves(ctx context.Context, host catalog.Host, dryRun bool) error {
	held := r.keptHoldings()
	if r.report.MovesUnchecked = held == nil; held == nil {
		return nil
	}
	cat, err := r.catalog(host)
	if err != nil {
		return err
	}
	if r.report.MissedMoves, err = cat.RepairRoutes(ctx, held, dryRun); err != nil {
		return fmt.Errorf("check the moves of namespaces: %w", err)
	}
	return nil
}
