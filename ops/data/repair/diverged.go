package repair

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/ops/data/setaside"
	"github.com/flotillakv/flotilla/placement"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
)

// dropTimeout limits the removal of a replica's files.
const dropTimeout = 5 * time.Second

// If every replacement of a replica diverges again, their copies would fill the disk. After setAsideBurst copies of a shard
// within setAsideWindow, the node waits before each further copy. The delay doubles from setAsideDelayMin to setAsideDelayMax.
// The maximum is short, because the waiting replacement counts toward the limit of concurrent replica moves.
const (
	setAsideBurst    = 3
	setAsideWindow   = 24 * time.Hour
	setAsideDelayMin = time.Minute
	setAsideDelayMax = time.Hour
)

// GuardedHost wraps a host so that it loses no committed entry when it drops a replica. life ends when the node stops.
func (rp *Repairer) GuardedHost(life context.Context, h placement.Host) placement.Host {
	return setAsideHost{h, rp, life}
}

type setAsideHost struct {
	placement.Host
	repairer *Repairer
	// life ends when the node stops. Copying a large replica takes longer than the agent allows for an action.
	life context.Context //nolint:containedctx // see above
}

// DropReplica implements placement.Host.
func (h setAsideHost) DropReplica(_ context.Context, shard shards.ShardID, replica uint64) error { //nolint:contextcheck // see life
	rp, r := h.repairer, datadir.Replica{Shard: shard, Replica: replica}
	if damage := rp.cfg.Host().Store().Damage(); damage != nil {
		return damage // nothing is deleted before the other replicas are verified
	}
	pace := func() error { return checkSetAsideRate(rp.cfg.Dir().Path(), shard, time.Now()) }
	if err := rp.SetAside(h.life, rp.cfg.Host(), r, pace); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(h.life, dropTimeout)
	defer cancel()
	if err := h.Host.DropReplica(ctx, shard, replica); err != nil {
		return err
	}
	rp.Damaged.remove(r)
	rp.removeDamagedFiles()
	return nil
}

// checkSetAsideRate returns an error while the node must wait before it sets aside another replica of a shard. It counts the files,
// so the delay survives a restart, and ends when the operator deletes them.
func checkSetAsideRate(dataDir string, shard shards.ShardID, now time.Time) error {
	saved, err := setaside.List(dataDir)
	saved = slices.DeleteFunc(saved, func(r setaside.Replica) bool {
		return r.Shard != uint64(shard) || r.SetAside.After(now) || now.Sub(r.SetAside) > setAsideWindow
	})
	if err != nil || len(saved) < setAsideBurst {
		return err
	}
	backoff := pacing.Backoff{First: setAsideDelayMin, Max: setAsideDelayMax}
	next := saved[len(saved)-1].SetAside.Add(backoff.Delay(len(saved) - setAsideBurst))
	if now.Before(next) {
		return fmt.Errorf("the shard's replicas keep diverging on this node: %d were set aside, so the next repair waits until %s",
			len(saved), next.Format(time.RFC3339))
	}
	return nil
}

// SetAside saves a replica outside the store if it has committed entries that its group lacks. pace can postpone that with an error.
func (rp *Repairer) SetAside(ctx context.Context, h *host.Host, r datadir.Replica, pace func() error) error {
	var members []string
	for _, other := range rp.cfg.Directory.Placement(r.Shard).GetReplicas() {
		if other.GetReplicaId() == r.Replica && other.GetNodeId() == rp.id() {
			return fmt.Errorf("the directory does not show yet that replica %d of shard %d was removed", r.Replica, r.Shard)
		}
		if other.GetNodeId() != rp.id() {
			members = append(members, other.GetNodeId())
		}
	}
	return h.SetAside(ctx, r.Shard, r.Replica, members, func(d host.Diverged) error {
		if err := pace(); err != nil {
			return err
		}
		rp.cfg.Log.Warn("a replica differs from the others, and is being copied", "shard_id", uint64(r.Shard), "replica_id", r.Replica)
		path, err := setaside.Save(rp.cfg.Dir().Path(), setaside.Replica{
			Shard: uint64(r.Shard), Replica: r.Replica, AppliedIndex: d.AppliedIndex, LastWrite: d.LastWrite,
			SetAside: time.Now(), ClusterID: rp.cfg.Dir().Identity().ClusterID,
		}, d.WriteState)
		if err != nil {
			return err
		}
		if d.RowsDiffer {
			rp.cfg.Log.Error("a replica was set aside, because its rows differ from those of other replicas", "shard_id", uint64(r.Shard), "replica_id", r.Replica, "file", path)
			return nil
		}
		rp.cfg.Log.Error("a replica was set aside, because the cluster has lost writes that it holds: export them with 'flotilla recover --export'",
			"shard_id", uint64(r.Shard), "replica_id", r.Replica, "applied_index", d.AppliedIndex, "file", path)
		return nil
	})
}
