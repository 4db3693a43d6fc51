package repair

import (
	"cmp"
	"errors"
	"slices"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// AwaitedShards lists the shards that have too few voters and could get one on the node. A node that has lost its
// disk must not be ready until there are none. Otherwise, a rolling restart would continue and break the quorum.
func AwaitedShards(records *internalv1.Directory, node string) (ids []uint64) {
	if !acceptsReplicas(records.GetNodes()[node]) {
		return nil
	}
	hosts := countHosts(records)
	for id, placed := range records.GetPlacements() {
		voters, here := uint32(0), false
		for _, r := range placed.GetReplicas() {
			if r.GetState() == internalv1.ReplicaState_REPLICA_STATE_VOTER && records.GetNodes()[r.GetNodeId()].GetState() != internalv1.NodeState_NODE_STATE_REMOVED {
				voters, here = voters+1, here || r.GetNodeId() == node
			}
		}
		wanted := cmp.Or(placed.GetReplication(), records.GetCluster().GetReplication())
		if !placed.GetRemoved() && !here && voters < wanted && wanted <= hosts {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

func acceptsReplicas(n *internalv1.NodeRecord) bool {
	return n.GetHosts() && n.GetDrain() == nil && n.GetState() != internalv1.NodeState_NODE_STATE_REMOVED
}

// countHosts returns the number of nodes that accept replicas.
func countHosts(records *internalv1.Directory) (hosts uint32) {
	for _, node := range records.GetNodes() {
		if acceptsReplicas(node) {
			hosts++
		}
	}
	return hosts
}

// checkReplaceable returns the reason why placement would not replace the replicas that a node discards.
func checkReplaceable(records *internalv1.Directory, node string) error {
	if records.GetCluster().GetPause() != nil {
		return errors.New("placement is paused, so the node would get no new replicas: run `flotilla placement resume`")
	}
	if !acceptsReplicas(records.GetNodes()[node]) && countHosts(records) < records.GetCluster().GetReplication() {
		return errors.New("the node is drained, and no other node can take its replicas: cancel the drain or add a node")
	}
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
