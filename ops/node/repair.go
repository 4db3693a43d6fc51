package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/ops/clock"
	"github.com/flotillakv/flotilla/placement"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/store"
)

// A node rebuilds a damaged store while it keeps serving requests from the other nodes' replicas (decision 0012):
//
//  1. It transfers its leaderships.
//  2. It waits until each of its shards has a verified quorum elsewhere (repair_quorum.go), and no other node is rebuilding.
//  3. It distrusts its replicas, moves the database aside and opens an empty one. Placement then replaces the replicas.
//  4. Once the shards are fully replicated, it deletes the damaged database.
//
// Nothing is changed before step 3. After a crash during that step the damage is found again, and after a later crash the node
// continues with step 4.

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

// repairState is the progress of a repair, for health checks.
type repairState struct {
	// blocked is why the damaged store is being kept, or nil.
	blocked atomic.Pointer[string]
	// rebuilding is set from step 3 until the end of step 4.
	rebuilding atomic.Bool
}

// storeProblem describes the damage and the state of its repair, or is "" if the store is healthy.
func (n *Node) storeProblem() string {
	if n.host == nil {
		return ""
	}
	if damage := n.host.Store().Damage(); damage != nil {
		next := "The other replicas are being verified"
		if blocked := n.repair.blocked.Load(); blocked != nil {
			next = "The rebuild is blocked: " + *blocked
		}
		return fmt.Sprintf("the store is damaged: %s: %s. %s", damage.File, damage.Reason, next)
	}
	if n.repair.rebuilding.Load() {
		return "the store was damaged, and is being rebuilt from the other nodes"
	}
	return ""
}

func (n *Node) storeDamagedGauge() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "flotilla_store_damaged", Help: "1 from when damage is found in the node's store until the store has been rebuilt.",
	}, func() float64 { return oneIf(n.storeProblem() != "") })
}

// repairStore rebuilds the store whenever it is damaged, until ctx ends.
func (n *Node) repairStore(ctx context.Context, agent *placement.Agent) error {
	for {
		st := n.host.Store()
		n.finishRebuild(ctx, st)
		select {
		case <-ctx.Done():
			return nil
		case <-st.Damaged():
		}
		n.cfg.Log.Error("the store is damaged: check the disk", "file", st.Damage().File, "reason", st.Damage().Reason)
		if !n.awaitRepairable(ctx) {
			return nil
		}
		if err := n.replaceStore(ctx, agent); err != nil && ctx.Err() == nil {
			return fmt.Errorf("replace the damaged store: %w", err)
		}
	}
}

// awaitRepairable takes steps 1 and 2. It returns false if ctx ends first.
func (n *Node) awaitRepairable(ctx context.Context) bool {
	defer n.repair.blocked.Store(nil)
	var yieldAt time.Time
	quorums := quorumCheck{node: n}
	for range clock.Every(ctx, repairEvery) {
		if !time.Now().Before(yieldAt) && !n.yieldOnce(ctx) {
			yieldAt = time.Now().Add(repairYieldEvery)
		}
		err := n.checkRepairable(ctx, &quorums)
		if err == nil || ctx.Err() != nil {
			break
		}
		if before := n.repair.blocked.Swap(new(err.Error())); before == nil || *before != err.Error() {
			n.cfg.Log.Error("the damaged store is kept, because its rebuild is blocked", "err", err)
		}
	}
	return ctx.Err() == nil
}

// checkRepairable takes the cluster's repair lock if the store may be replaced, and otherwise returns the reason.
func (n *Node) checkRepairable(ctx context.Context, quorums *quorumCheck) error {
	if n.isOnlyNode() {
		return errors.New("no other node has the data: restore a backup")
	}
	if !n.isRegistered() {
		return errors.New("the node has not reached the system shard since it started")
	}
	free, err := n.freeBytes()
	if err != nil {
		return err
	}
	if free < sizeOf(ctx, n.dir.State())+n.cfg.Disk.WithDefaults().LowBytes {
		return errors.New("the disk has too little free space for a second copy of the store")
	}
	if err := quorums.verify(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, repairCallTimeout)
	defer cancel()
	return n.catalog.BeginRepair(ctx, n.dir.Identity().NodeID)
}

// replaceStore takes step 3.
func (n *Node) replaceStore(ctx context.Context, agent *placement.Agent) error {
	n.cfg.Log.Warn("the other nodes have a verified quorum of every shard, so the damaged store is moved aside and rebuilt")
	n.yieldOnce(ctx) // it may have won an election meanwhile
	n.repair.rebuilding.Store(true)
	ctx, cancel := context.WithTimeout(ctx, replaceTimeout)
	defer cancel()
	replicas, cfg := n.dir.ReplicaSpecs(), n.storeConfig()
	cfg.Verify = nil // the logs are in use, and belong to replicas that never start again
	err := n.host.ReplaceStore(ctx, replicas, func() (*store.Store, error) {
		if err := store.Quarantine(cfg); err != nil {
			return nil, err
		}
		return store.Open(cfg)
	})
	for _, r := range replicas {
		agent.Lost(r.Shard, r.Replica)
	}
	return err
}

// finishRebuild takes step 4, if a rebuild is under way. It gives up if the new store is damaged too.
func (n *Node) finishRebuild(ctx context.Context, st *store.Store) {
	for range clock.Every(ctx, repairEvery) {
		if !n.repair.rebuilding.Load() || st.Damage() != nil {
			return
		}
		if len(n.dir.Outdated()) > 0 || !n.isRegistered() {
			continue
		}
		if err := n.endRepair(ctx); err != nil && ctx.Err() == nil {
			n.cfg.Log.Warn("cannot finish rebuilding the store; will retry", "err", err)
		}
	}
}

// endRepair releases the lock if no shard waits for this node, and deletes the damaged database if all shards are fully replicated.
func (n *Node) endRepair(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, repairCallTimeout)
	defer cancel()
	records, err := n.catalog.Records(ctx)
	if err != nil {
		return err
	}
	if !isFullyReplicated(records.Directory) {
		if _, awaited := awaitedBy(records.Directory, n.dir.Identity().NodeID); !awaited {
			return n.catalog.EndRepair(ctx, n.dir.Identity().NodeID) // the missing replicas may belong on a node that waits for the lock
		}
		_ = n.catalog.BeginRepair(ctx, n.dir.Identity().NodeID) // a restart releases the lock, and another node may have it by now
		return nil
	}
	if err := errors.Join(store.RemoveQuarantined(n.storeConfig()), n.catalog.EndRepair(ctx, n.dir.Identity().NodeID)); err != nil {
		return err
	}
	n.repair.rebuilding.Store(false)
	n.cfg.Log.Info("the store is rebuilt, and the damaged files are deleted")
	return nil
}

// isFullyReplicated reports whether every shard has all its voters. In a cluster with too few nodes for that, every node must have a
// replica that has caught up.
func isFullyReplicated(records *internalv1.Directory) bool {
	hosts := countHosts(records)
	for _, placed := range records.GetPlacements() {
		wanted := cmp.Or(placed.GetReplication(), records.GetCluster().GetReplication())
		complete := slices.DeleteFunc(slices.Clone(placed.GetReplicas()), func(r *internalv1.ReplicaRecord) bool {
			return r.GetState() != internalv1.ReplicaState_REPLICA_STATE_VOTER && (wanted <= hosts || r.GetState() != internalv1.ReplicaState_REPLICA_STATE_CAUGHT_UP)
		})
		if !placed.GetRemoved() && len(complete) < int(min(wanted, hosts)) {
			return false
		}
	}
	return true
}
