package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/internal/store"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
)

// An upgrade hold keeps the cluster's feature level from rising, so that every node can go back to the previous version.
//
// U1: while there is a hold, the record of a node that knows about holds has no `level` above the cluster's. The level that the node
// supports is in `supported_level` instead. Versions up to 0.2.0 ignore the hold, and raise the cluster to the lowest `level` of all
// records. A node that has gone back to such a version can lead the system shard before it has rewritten its own record. Without U1
// it would then raise the cluster to a level that it cannot run.

// upgradeSubject is the subject of audit log entries about upgrades.
const upgradeSubject = "upgrade"

// SupportedLevel returns the highest feature level that a node's version supports, whether or not the upgrade is held.
func SupportedLevel(node *internalv1.NodeRecord) uint32 {
	return max(node.GetLevel(), node.GetSupportedLevel())
}

// SetSupportedLevel stores in a node's record the highest feature level that the node supports. It maintains U1, and in the same
// way keeps the level below LevelJoinSecret for a node that lacks the cluster's join secret.
func SetSupportedLevel(node *internalv1.NodeRecord, level uint32, cluster *internalv1.ClusterRecord) {
	node.Level, node.SupportedLevel = level, 0
	switch {
	case cluster.GetUpgradeHold() != nil:
		node.Level = min(level, cluster.GetLevel())
	case AwaitsJoinSecret(node, cluster):
		node.Level = min(level, machine.LevelJoinSecret-1)
	}
	if node.GetLevel() < level {
		node.SupportedLevel = level
	}
}

// HoldUpgrade keeps the feature level from rising until FinalizeUpgrade. It returns false if there already is a hold, and leaves
// that hold unchanged.
func (c *Topology) HoldUpgrade(ctx context.Context, reason string) (placed bool, err error) {
	return c.holdUpgradeIf(ctx, reason, func(*internalv1.ClusterRecord) bool { return true })
}

// HoldUpgradeBelow is like HoldUpgrade, but does nothing if the cluster has already reached the given level.
func (c *Topology) HoldUpgradeBelow(ctx context.Context, level uint32, reason string) (placed bool, err error) {
	return c.holdUpgradeIf(ctx, reason, func(cluster *internalv1.ClusterRecord) bool {
		return cluster.GetClusterId() != "" && cluster.GetLevel() < level
	})
}

func (c *Topology) holdUpgradeIf(ctx context.Context, reason string, wanted func(*internalv1.ClusterRecord) bool) (placed bool, err error) {
	err = c.ChangeRecords(ctx, func(records *Records, t *Change) (subject, detail string, err error) {
		cluster := proto.CloneOf(records.Directory.GetCluster())
		if placed = cluster.GetUpgradeHold() == nil && wanted(cluster); !placed {
			return "", "", nil
		}
		cluster.UpgradeHold = &internalv1.UpgradeHold{SinceMs: c.clock.NowMS(), By: audit.ActorOf(ctx), Reason: reason}
		t.putLevels(cluster, nil)
		detail = fmt.Sprintf("held at feature level %d", cluster.GetLevel())
		if reason != "" {
			detail += ": " + reason
		}
		return upgradeSubject, detail, nil
	})
	return placed && err == nil, err
}

// FinalizeUpgrade releases the hold and raises the cluster to the level that target returns, in one transaction. An error from target
// cancels it. It returns false if there was no hold to release and no level to raise.
func (c *Topology) FinalizeUpgrade(ctx context.Context, target func(*Records) (level uint32, err error)) (changed bool, err error) {
	err = c.ChangeRecords(ctx, func(records *Records, t *Change) (subject, detail string, err error) {
		level, err := target(records)
		if err != nil {
			return "", "", err
		}
		cluster := proto.CloneOf(records.Directory.GetCluster())
		switch {
		case level > cluster.GetLevel():
			detail = fmt.Sprintf("finalized: feature level raised from %d to %d", cluster.GetLevel(), level)
			RaiseLevel(cluster, level, c.clock.Now())
		case cluster.GetUpgradeHold() != nil:
			detail = fmt.Sprintf("hold released at feature level %d", cluster.GetLevel())
		}
		changed = detail != ""
		cluster.UpgradeHold = nil
		t.putLevels(cluster, nil)
		return upgradeSubject, detail, nil
	})
	return changed && err == nil, err
}

// putLevels writes the cluster's record after its hold or its join secret has changed, the edited node records, and those whose
// level must change with it. A join also writes the cluster's record, so it cannot commit concurrently.
func (t *Change) putLevels(cluster *internalv1.ClusterRecord, edited map[string]*internalv1.NodeRecord) {
	t.PutCluster(cluster)
	for id, before := range t.read.Directory.GetNodes() {
		node := proto.CloneOf(cmp.Or(edited[id], before))
		SetSupportedLevel(node, SupportedLevel(before), cluster)
		if node.GetState() != internalv1.NodeState_NODE_STATE_REMOVED && !proto.Equal(node, before) {
			t.PutNode(id, node)
		}
	}
}

// UpgradeAlone records the version and root keys of a node without a peer port, which neither joins a cluster nor runs the
// placement loop. If it is the only node and the upgrade is not held, the cluster rises to its feature level.
func (c *Topology) UpgradeAlone(ctx context.Context, id string, reported *internalv1.NodeRecord) error {
	return store.RetryConflicts(ctx, func() error {
		records, err := c.Records(ctx)
		if err != nil {
			return err
		}
		node := proto.CloneOf(records.Directory.GetNodes()[id])
		sameKeys := slices.Equal(node.GetRootKeyIds(), reported.GetRootKeyIds()) && node.GetLostRootKeyId() == reported.GetLostRootKeyId()
		if node == nil || SupportedLevel(node) == reported.GetLevel() && node.GetVersion() == reported.GetVersion() && sameKeys && node.GetJoinSecret() == nil {
			return nil
		}
		node.Version, node.RootKeyIds, node.LostRootKeyId = reported.GetVersion(), reported.GetRootKeyIds(), reported.GetLostRootKeyId()
		node.JoinSecret = nil // it may have had a peer port before
		cluster := proto.CloneOf(records.Directory.GetCluster())
		SetSupportedLevel(node, reported.GetLevel(), cluster)
		changed := records.Change()
		changed.PutNode(id, node)
		if len(records.Directory.GetNodes()) == 1 && cluster.GetLevel() < node.GetLevel() { // never under a hold: U1
			RaiseLevel(cluster, node.GetLevel(), c.clock.Now())
			changed.PutCluster(cluster)
		}
		return c.Commit(ctx, changed)
	})
}

// HasLevel reports whether the cluster is known to have reached a feature level. It uses the directory once that is loaded.
func (c *Topology) HasLevel(ctx context.Context, level uint32) bool {
	if known := c.directory.Level(); known != 0 {
		return known >= level
	}
	return c.store.RequireLevel(ctx, level) == nil
}
