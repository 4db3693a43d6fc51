package node

import (
	"context"
	"fmt"

	"github.com/flotillakv/flotilla/ops/data/datadir"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
)

// checkServing returns shards.ErrUpgrading until the cluster has reached the feature level from which the node serves clients. The
// level never falls, so work that has passed the check does not have to repeat it.
func (n *localNode) checkServing() error { return shards.CheckServing(n.directory.Level()) }

// checkLevelDue returns the error of checkServing if no other node keeps the level from rising. The wait is then short, and the node
// must not announce that it is ready before it ends.
func (n *localNode) checkLevelDue() error {
	for id, node := range n.directory.Records().GetNodes() {
		if id != n.id() && node.GetState() != internalv1.NodeState_NODE_STATE_REMOVED && node.GetLevel() < machine.LevelServing {
			return nil
		}
	}
	return n.checkServing()
}

// awaitServing waits until checkServing succeeds. It returns false if ctx is done first.
func (n *localNode) awaitServing(ctx context.Context) bool {
	for {
		changed := n.directory.Changed()
		if n.checkServing() == nil {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

// whenServing returns background tasks that start once checkServing succeeds.
func (n *localNode) whenServing(tasks ...func(context.Context) error) (delayed []func(context.Context) error) {
	for _, run := range tasks {
		delayed = append(delayed, func(ctx context.Context) error {
			if !n.awaitServing(ctx) {
				return nil
			}
			return run(ctx)
		})
	}
	return delayed
}

// logUpgrade logs when the node begins and ends its wait for the feature level.
func (n *localNode) logUpgrade(ctx context.Context) error {
	if level := n.directory.Level(); level != 0 && n.checkServing() != nil {
		n.log.Warn("the node serves no clients until all nodes are upgraded", "feature_level", level, "required_level", machine.LevelServing)
		if n.awaitServing(ctx) {
			n.log.Info("the feature level has risen, and the node serves clients", "feature_level", n.directory.Level())
		}
	}
	return nil
}

// checkHold returns an error if a hold would keep the cluster below the level from which the node serves clients.
func (n *localNode) checkHold(cluster *internalv1.ClusterRecord) error {
	level := cluster.GetLevel()
	if level == 0 || shards.CheckServing(level) == nil {
		return nil
	}
	var cause, fix string
	switch {
	case cluster.GetUpgradeHold() != nil:
		cause, fix = "the upgrade is held", "start the previous version again on all nodes, run 'flotilla upgrade finalize' to release the hold, and then upgrade"
	case n.cfg.HoldUpgrade:
		cause, fix = "--hold-upgrade (FLOTILLA_HOLD_UPGRADE) would hold the upgrade", "remove that setting to upgrade without a way to roll back"
	default:
		return nil
	}
	return fmt.Errorf("%s at feature level %d, but this version serves clients only from level %d: %s. To keep the option to roll back, upgrade to 0.5.0 and finalize that upgrade first",
		cause, level, machine.LevelServing, fix)
}

// checkHoldBeforeOpening runs checkHold before the data directory is changed, so that the previous version can still open it. A hold
// may have been placed or released while the node was stopped, so it also asks the other nodes.
func (d *discovery) checkHoldBeforeOpening(ctx context.Context, clusterID string) error {
	newest, _ := datadir.SavedDirectory(d.cfg.DataDir) // registration checks again, against the catalog
	if found := d.directory.Records(); found.GetRevision() > newest.GetRevision() {
		newest = found
	}
	if level := newest.GetCluster().GetLevel(); level == 0 || shards.CheckServing(level) == nil {
		return nil
	}
	if !d.cfg.standalone() {
		addresses := append([]string(nil), d.cfg.Join...)
		for _, node := range newest.GetNodes() {
			if node.GetPeerAddress() != "" && node.GetName() != d.cfg.Name && node.GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
				addresses = append(addresses, node.GetPeerAddress())
			}
		}
		responses, _ := d.peers.helloAll(ctx, addresses) // this node may be the first to restart
		for _, other := range responses {
			if other.GetClusterId() == clusterID && other.GetDirectory().GetRevision() > newest.GetRevision() {
				newest = other.GetDirectory()
			}
		}
	}
	return d.checkHold(newest.GetCluster())
}
