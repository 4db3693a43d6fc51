package repair

import (
	"fmt"
	"slices"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/flotillakv/flotilla/ops/data/datadir"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/store"
)

const damageAdvice = "The replicas on this node will not vote again, and are replaced once the other voters are a quorum: start all other nodes. " +
	"If those are lost, are damaged too, or do not vote, stop all nodes and run 'flotilla recover' with the reports of all that are left"

// DamagedReplicas are the replicas that ran on this node, have lost their logs, and are not dropped yet.
type DamagedReplicas struct {
	mu   sync.Mutex
	list []datadir.Replica
}

func (d *DamagedReplicas) add(r datadir.Replica) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !slices.Contains(d.list, r) {
		d.list = append(d.list, r)
	}
}

func (d *DamagedReplicas) remove(r datadir.Replica) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.list = slices.DeleteFunc(d.list, func(other datadir.Replica) bool { return other == r })
}

// All returns a copy of the list.
func (d *DamagedReplicas) All() []datadir.Replica {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.list)
}

func (d *DamagedReplicas) gauge() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "flotilla_damaged_replicas", Help: "Replicas on this node that do not start because their Raft log is damaged or missing, and are not replaced yet.",
	}, func() float64 { return float64(len(d.All())) })
}

// Err explains why the node is not ready, or is nil if no replica is damaged.
func (d *DamagedReplicas) Err() error {
	var ids []shards.ShardID
	for _, r := range d.All() {
		ids = append(ids, r.Shard)
	}
	if len(ids) == 0 {
		return nil
	}
	return fmt.Errorf("the Raft log of shards %v is damaged or missing. %s", ids, damageAdvice)
}

// ReportMissingLog records that a replica could not start because it has no log.
func (rp *Repairer) ReportMissingLog(r datadir.Replica, missing error) {
	rp.Damaged.add(r)
	if isLeaving(rp.cfg.Directory.Placement(r.Shard), r.Replica) {
		rp.cfg.Log.Info("a replica that is being removed has no log, and is not started", "shard_id", uint64(r.Shard), "replica_id", r.Replica)
	} else {
		rp.cfg.Log.Error("a replica cannot start and has to be replaced", "shard_id", uint64(r.Shard), "replica_id", r.Replica, "err", missing)
	}
}

// isLeaving reports whether placement is removing a replica, or has removed it. Its missing log is then expected:
// a node that exits while it drops a replica has deleted the log, but still has the mark.
func isLeaving(placed *internalv1.PlacementRecord, replica uint64) bool {
	for _, r := range placed.GetReplicas() {
		if r.GetReplicaId() == replica {
			return r.GetState() == internalv1.ReplicaState_REPLICA_STATE_REMOVING
		}
	}
	return replica < placed.GetNextReplicaId() // otherwise, the record is older than the replica
}

// Verify implements store.Config.Verify.
func (rp *Repairer) Verify(state store.Stored) error {
	replicas := rp.cfg.Dir().ReplicaSpecs()
	if store.HasQuarantined(rp.cfg.StoreConfig()) && !rp.cfg.AcceptOlderCopy { // the state of the distrusted replicas was moved aside
		replicas = slices.DeleteFunc(replicas, func(r shards.ReplicaSpec) bool {
			return slices.Contains(rp.cfg.Dir().Outdated(), datadir.Replica{Shard: r.Shard, Replica: r.Replica})
		})
	}
	return rp.verifyReplicas(replicas, state)
}

func (rp *Repairer) verifyReplicas(replicas []shards.ReplicaSpec, state store.Stored) error {
	rp.repairableLogs = nil
	return host.Verify(rp.cfg.HostConfig(), replicas, state, func(log *host.DamagedLog) error {
		if log.Repair != nil {
			rp.repairableLogs = append(rp.repairableLogs, log)
			return nil
		}
		if rp.cfg.IsOnlyNode() {
			return fmt.Errorf("the Raft log is damaged: %s: %s. Nothing was deleted, and no other node has the data. "+
				"Restore a complete copy of the data directory or a backup, or run 'flotilla recover --data-dir %s' to continue with what is left",
				log.File, log.Reason, rp.cfg.Dir().Path())
		}
		moved, err := log.Quarantine()
		if err != nil {
			return fmt.Errorf("move the damaged Raft log aside: %w", err)
		}
		rp.cfg.Log.Error("the Raft log is damaged and was moved aside. "+damageAdvice, "file", log.File, "reason", log.Reason, "moved_to", moved)
		return nil
	})
}

// RepairLogs runs the repairs that Verify has found.
func (rp *Repairer) RepairLogs() error {
	for _, log := range rp.repairableLogs {
		if err := log.Repair(); err != nil {
			return fmt.Errorf("repair the Raft log: %s: %w", log.File, err)
		}
		rp.cfg.Log.Warn("the Raft log was damaged and is repaired: check the disk", "file", log.File, "reason", log.Reason)
	}
	rp.repairableLogs = nil
	return nil
}

// FindDamaged records which replicas have no log. It deletes the damaged files once none remain.
func (rp *Repairer) FindDamaged() {
	for _, r := range rp.cfg.Dir().Replicas() {
		if !rp.cfg.Host().HasLog(r.Shard, r.Replica) {
			rp.Damaged.add(r)
		}
	}
	rp.removeDamagedFiles()
}

func (rp *Repairer) removeDamagedFiles() {
	if len(rp.Damaged.All()) > 0 {
		return
	}
	if err := rp.cfg.Host().RemoveQuarantined(); err != nil {
		rp.cfg.Log.Warn("cannot delete the files of a damaged Raft log that is no longer needed", "err", err)
	}
}
