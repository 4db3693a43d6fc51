package cluster

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
)

// AwaitsJoinSecret reports whether a node keeps the cluster below LevelJoinSecret, because it would be cut off from that level on.
func AwaitsJoinSecret(node *internalv1.NodeRecord, cluster *internalv1.ClusterRecord) bool {
	has, id := node.GetJoinSecret(), cluster.GetJoinSecretId()
	return has != nil && cluster.GetLevel() < machine.LevelJoinSecret && (id == "" || id != has.GetOwnId() && id != has.GetHeldId())
}

// NextJoinSecret returns the ID of the join secret that the cluster should use. That is the own secret of the nodes, if all have the
// same. Otherwise it is the current secret, if any. The first secret is chosen without the nodes that do not use one yet.
func NextJoinSecret(d *internalv1.Directory) string {
	current, own := d.GetCluster().GetJoinSecretId(), make(map[string]bool)
	for _, node := range d.GetNodes() {
		if node.GetState() != internalv1.NodeState_NODE_STATE_REMOVED && (current != "" || node.GetJoinSecret() != nil) {
			own[node.GetJoinSecret().GetOwnId()] = true
		}
	}
	if ids := slices.Collect(maps.Keys(own)); len(ids) == 1 && ids[0] != "" {
		return ids[0]
	}
	return current
}

// JoinSecretSources returns the live nodes that can send the cluster's join secret to other nodes.
func JoinSecretSources(d *internalv1.Directory) (ids []string) {
	for id, node := range d.GetNodes() {
		has, live := node.GetJoinSecret(), node.GetState() != internalv1.NodeState_NODE_STATE_REMOVED && node.GetDeadSinceMs() == 0
		if live && has.GetShares() && has.GetHeldId() == d.GetCluster().GetJoinSecretId() {
			ids = append(ids, id)
		}
	}
	return ids
}

// A JoinSecretChoice returns the ID of the secret that a cluster should use, and the calling node's description of its secrets.
type JoinSecretChoice func(*internalv1.Directory) (id string, has *internalv1.NodeJoinSecret, err error)

// SetJoinSecret records the result of choose for the cluster and for a node. choose is called again after a conflict.
func (c *Topology) SetJoinSecret(ctx context.Context, nodeID string, choose JoinSecretChoice) error {
	return c.ChangeRecords(ctx, func(records *Records, t *Change) (subject, detail string, err error) {
		_, node, err := records.FindNode(nodeID)
		if err != nil {
			return "", "", err
		}
		id, has, err := choose(records.Directory)
		cluster := proto.CloneOf(records.Directory.GetCluster())
		switch {
		case err != nil:
			return "", "", err
		case id != cluster.GetJoinSecretId():
			detail = "the cluster uses the join secret " + id
		case !proto.Equal(has, node.GetJoinSecret()):
			detail = "node " + nodeID + " has the join secret " + id
		default:
			return "", "", nil
		}
		cluster.JoinSecretId, node.JoinSecret = id, has
		t.putLevels(cluster, map[string]*internalv1.NodeRecord{nodeID: node})
		return node.GetName(), detail, nil
	})
}
