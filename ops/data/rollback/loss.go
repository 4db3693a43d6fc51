package rollback

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
)

const (
	// skipInterval is how often a node checks whether it now leads a shard that waits for SkipLost. skipTimeout limits one attempt.
	skipInterval = 50 * time.Millisecond
	skipTimeout  = time.Minute
	// newReplicaInterval is how often a node looks for new replicas that wait for SkipLost, in a cluster that has a floor.
	newReplicaInterval = time.Second
)

// LostUpTo implements host.Config.LostUpTo.
func (c *Check) LostUpTo() uint64 {
	if c.undecided.Load() {
		return math.MaxUint64
	}
	floor := c.recordedFloor()
	// Copies from an older version reach the level as soon as all nodes have joined. A missing node must not stop the others.
	if floor != 0 && c.cfg.Directory.Level() < machine.LevelSkipLost && time.Since(c.started) > startGracePeriod {
		return 0
	}
	return floor
}

func (c *Check) recordedFloor() uint64 {
	return max(c.floor.Load(), c.cfg.Directory.Records().GetCluster().GetLostUpTo())
}

// RecordLoss applies M5, if this node has started from a copy. ask returns the responses of ShardPeers.
func (c *Check) RecordLoss(ctx context.Context, cat *catalog.Catalog, ask func() []*internalv1.HelloResponse) error {
	if !c.undecided.Load() {
		return nil
	}
	// The catalog is read before the nodes are asked. The nodes of its quorum have then found out whether they are copies.
	records, err := cat.Records(ctx)
	if err != nil {
		return err
	}
	c.cfg.Directory.Seed(records.Directory)
	responses := c.responsesByNode(ask())
	lost, err := c.hasLostWrites(responses)
	if err != nil {
		return err
	}
	if lost {
		c.excludeAbsent(responses)
		if err := c.RecordExcluded(ctx, cat, records); err != nil {
			return err
		}
	}
	cluster := records.Directory.GetCluster()
	floor := cluster.GetLostUpTo()
	switch {
	case !lost:
		if records, err = cat.Records(ctx); err != nil { // a node that looks intact may just have recorded the loss
			return err
		}
		floor = records.Directory.GetCluster().GetLostUpTo()
	case cluster.GetLevel() < machine.LevelSkipLost && cluster.GetUpgradeHold() != nil:
		c.cfg.Log.Error("the cluster continues from copied data directories while its upgrade is held, so earlier fencing tokens stay valid and may be issued again",
			"feature_level", cluster.GetLevel())
	default:
		intact := make(map[string]bool)
		for id, response := range responses {
			intact[id] = isIntact(response)
		}
		ctx = audit.WithAct(ctx, audit.Act{Actor: audit.ActorPlatform, Procedure: "start-from-copies"})
		if floor, err = cat.RecordLoss(ctx, c.id(), intact); err != nil {
			return fmt.Errorf("record the loss of writes: %w", err)
		}
		c.cfg.Log.Warn("the cluster continues from copied data directories: revisions and fencing tokens jump forward, and earlier tokens and receipts are invalid")
	}
	c.floor.Store(floor)
	c.undecided.Store(false)
	return nil
}

// hasLostWrites reports whether any shard continues from copies.
func (c *Check) hasLostWrites(responses map[string]*internalv1.HelloResponse) (bool, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lost || c.cfg.Standalone {
		return true, nil
	}
	system := c.ballot(shards.SystemShard, responses)
	if _, participants, _ := system.count(); participants < system.quorum() {
		return false, errors.New("this data directory is a copy, and too few nodes have responded to tell whether theirs are copies too")
	}
	// An intact node would have known a later boot ID, if the directory had been used after it was copied.
	witnessed := false
	for _, response := range responses {
		witnessed = witnessed || isIntact(response)
	}
	for id, placed := range c.cfg.Directory.Records().GetPlacements() {
		b := c.ballot(shards.ShardID(id), responses)
		if c.cfg.AcceptOlderCopy && slices.Contains(b.voters, c.id()) { // the operator has given up on the absent voters
			for _, node := range append(b.absent(), c.id()) {
				b.memory[node] = internalv1.Memory_MEMORY_COPIED
			}
		}
		moved := len(b.voters) == 1 && witnessed && !c.cfg.AcceptOlderCopy
		if !placed.GetRemoved() && len(b.voters) > 0 && !b.hasIntactQuorum() && !moved {
			return true, nil
		}
	}
	return false, nil
}

// excludeAbsent applies M4 to the voters that did not start within the grace period, in the shards that continue from copies.
func (c *Check) excludeAbsent(responses map[string]*internalv1.HelloResponse) {
	if c.cfg.Standalone || time.Since(c.asking) <= startGracePeriod {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.replicasOnRecord() {
		// A shard without a quorum has not continued, and still needs its absent voters.
		b := c.ballot(r.Shard, responses)
		if _, participants, _ := b.count(); participants >= b.quorum() && !b.hasIntactQuorum() {
			c.exclude(b.absent())
		}
	}
}

// isIntact reports whether a node has replicas, and does not doubt any of them.
func isIntact(response *internalv1.HelloResponse) bool {
	return len(response.GetShards()) > 0 && len(response.GetMemory()) == 0
}

// SkipLost makes the shards that this node leads skip to the floor in the catalog, until ctx is done.
func (c *Check) SkipLost(ctx context.Context, cat *catalog.Catalog) error {
	for ctx.Err() == nil {
		changed := c.cfg.Directory.Changed()
		waiting, led := c.cfg.Host().AwaitingSkip()
		if len(led) > 0 && !c.undecided.Load() {
			if err := c.skipShards(ctx, cat, led); err != nil && ctx.Err() == nil {
				c.cfg.Log.Warn("cannot invalidate the fencing tokens of a copied data directory yet, will retry", "err", err)
				pacing.Sleep(ctx, newReplicaInterval)
			}
		}
		switch {
		case waiting:
			pacing.Sleep(ctx, skipInterval)
		case c.recordedFloor() != 0:
			pacing.Sleep(ctx, newReplicaInterval)
		default:
			select {
			case <-changed:
			case <-ctx.Done():
			}
		}
	}
	return nil
}

func (c *Check) skipShards(ctx context.Context, cat *catalog.Catalog, ids []shards.ShardID) error {
	ctx, cancel := context.WithTimeout(ctx, skipTimeout)
	defer cancel()
	floor := c.recordedFloor()
	listed, err := cat.NamespaceIDs(ctx)
	if err != nil {
		return err
	}
	for _, id := range ids {
		err = errors.Join(err, c.cfg.Host().SkipLost(ctx, id, floor, listed[id]))
	}
	return err
}
