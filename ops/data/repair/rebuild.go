package repair

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/placement"
	"github.com/flotillakv/flotilla/placement/catalog"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/store"
)

const (
	// repairEvery is the pause before a step that has to wait is tried again.
	repairEvery = 2 * time.Second
	// repairCallTimeout limits one call of the catalog.
	repairCallTimeout = 5 * time.Second
	// repairYieldEvery is the pause after a failed leadership transfer, each of which delays writes.
	repairYieldEvery = time.Minute
	// replaceTimeout limits the wait for the replicas to stop.
	replaceTimeout = time.Minute
)

// A Rebuilder rebuilds a damaged store. All fields are required.
type Rebuilder struct {
	*Repairer
	Catalog *catalog.Catalog
	Agent   *placement.Agent
	// IsRegistered reports whether the catalog has recorded this process.
	IsRegistered func() bool
	// CheckSpace returns an error unless the disk has space for a second copy of the store.
	CheckSpace func(context.Context) error
	// TransferLeadership hands over all shards, and returns false if that failed.
	TransferLeadership func(context.Context) bool
	// ScrubOf waits for a scrub on another node. Pass 0 requests a new scrub.
	ScrubOf func(ctx context.Context, node string, pass uint64) (*internalv1.ScrubResponse, error)
}

// Run rebuilds the store whenever it is damaged, until ctx ends.
func (rp *Rebuilder) Run(ctx context.Context) error {
	for {
		st := rp.cfg.Host().Store()
		rp.finishRebuild(ctx, st)
		select {
		case <-ctx.Done():
			return nil
		case <-st.Damaged():
		}
		rp.cfg.Log.Error("the store is damaged: check the disk", "file", st.Damage().File, "reason", st.Damage().Reason)
		if !rp.awaitRepairable(ctx) {
			return nil
		}
		if err := rp.replaceStore(ctx); err != nil && ctx.Err() == nil {
			return fmt.Errorf("replace the damaged store: %w", err)
		}
	}
}

// awaitRepairable takes steps 1 and 2. It returns false if ctx ends first.
func (rp *Rebuilder) awaitRepairable(ctx context.Context) bool {
	defer rp.blocked.Store(nil)
	var yieldAt time.Time
	quorums := quorumCheck{self: rp.id(), dir: rp.cfg.Dir(), catalog: rp.Catalog, host: rp.cfg.Host(), scrubOf: rp.ScrubOf}
	for range pacing.Every(ctx, repairEvery) {
		if !time.Now().Before(yieldAt) && !rp.TransferLeadership(ctx) {
			yieldAt = time.Now().Add(repairYieldEvery)
		}
		err := rp.checkRepairable(ctx, &quorums)
		if err == nil || ctx.Err() != nil {
			break
		}
		if before := rp.blocked.Swap(new(err.Error())); before == nil || *before != err.Error() {
			rp.cfg.Log.Error("the damaged store is kept, because its rebuild is blocked", "err", err)
		}
	}
	return ctx.Err() == nil
}

// checkRepairable takes the cluster's repair lock if the store may be replaced, and otherwise returns the reason.
func (rp *Rebuilder) checkRepairable(ctx context.Context, quorums *quorumCheck) error {
	if rp.cfg.IsOnlyNode() {
		return errors.New("no other node has the data: restore a backup")
	}
	if !rp.IsRegistered() {
		return errors.New("the node has not reached the system shard since it started")
	}
	if err := rp.CheckSpace(ctx); err != nil {
		return err
	}
	if err := quorums.verify(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, repairCallTimeout)
	defer cancel()
	records, err := rp.Catalog.Records(ctx)
	if err != nil {
		return err
	}
	if err := checkReplaceable(records.Directory, rp.id()); err != nil {
		return err
	}
	return rp.Catalog.BeginRepair(ctx, rp.id())
}

// replaceStore takes step 3.
func (rp *Rebuilder) replaceStore(ctx context.Context) error {
	rp.cfg.Log.Warn("the other nodes have a verified quorum of every shard, so the damaged store is moved aside and rebuilt")
	rp.TransferLeadership(ctx) // it may have won an election meanwhile
	rp.rebuilding.Store(true)
	ctx, cancel := context.WithTimeout(ctx, replaceTimeout)
	defer cancel()
	replicas, cfg := rp.cfg.Dir().ReplicaSpecs(), rp.cfg.StoreConfig()
	cfg.Verify = nil // the logs are in use, and belong to replicas that never start again
	err := rp.cfg.Host().ReplaceStore(ctx, replicas, func() (*store.Store, error) {
		if err := store.Quarantine(cfg); err != nil {
			return nil, err
		}
		return store.Open(cfg)
	})
	for _, r := range replicas {
		rp.Agent.Lost(r.Shard, r.Replica)
	}
	return err
}

// finishRebuild takes step 4, if a rebuild is under way. It gives up if the new store is damaged too.
func (rp *Rebuilder) finishRebuild(ctx context.Context, st *store.Store) {
	for range pacing.Every(ctx, repairEvery) {
		if !rp.rebuilding.Load() || st.Damage() != nil {
			return
		}
		if len(rp.cfg.Dir().Outdated()) > 0 || !rp.IsRegistered() {
			continue
		}
		if err := rp.endRepair(ctx); err != nil && ctx.Err() == nil {
			rp.cfg.Log.Warn("cannot finish rebuilding the store; will retry", "err", err)
		}
	}
}

// endRepair releases the lock if no shard waits for this node, and deletes the damaged database if all shards are fully replicated.
func (rp *Rebuilder) endRepair(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, repairCallTimeout)
	defer cancel()
	records, err := rp.Catalog.Records(ctx)
	if err != nil {
		return err
	}
	if !isFullyReplicated(records.Directory) {
		if len(AwaitedShards(records.Directory, rp.id())) == 0 {
			return rp.Catalog.EndRepair(ctx, rp.id()) // the missing replicas may belong on a node that waits for the lock
		}
		_ = rp.Catalog.BeginRepair(ctx, rp.id()) // a restart releases the lock, and another node may have it by now
		return nil
	}
	if err := errors.Join(store.RemoveQuarantined(rp.cfg.StoreConfig()), rp.Catalog.EndRepair(ctx, rp.id())); err != nil {
		return err
	}
	rp.rebuilding.Store(false)
	rp.cfg.Log.Info("the store is rebuilt, and the damaged files are deleted")
	return nil
}
