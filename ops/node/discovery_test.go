package node

import (
	"testing"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// After a disaster recovery, a node of the old cluster may still be running. New nodes must ignore it, and join the recovered cluster.
func TestNewNodesJoinTheRecoveredCluster(t *testing.T) {
	t.Parallel()
	answer := func(cluster, node string, removed ...string) *internalv1.HelloResponse {
		records := map[string]*internalv1.NodeRecord{node: {State: internalv1.NodeState_NODE_STATE_ACTIVE}}
		for _, id := range removed {
			records[id] = &internalv1.NodeRecord{State: internalv1.NodeState_NODE_STATE_REMOVED}
		}
		return &internalv1.HelloResponse{ClusterId: cluster, NodeId: node, Directory: &internalv1.Directory{Nodes: records}}
	}
	recovered, old := answer("new", "n1", "n2", "n3"), answer("old", "n2", "n9")
	require.Equal(t, []*internalv1.HelloResponse{recovered}, withoutGivenUp([]*internalv1.HelloResponse{old, recovered}))

	other := answer("other", "n4")
	require.Len(t, withoutGivenUp([]*internalv1.HelloResponse{recovered, other}), 2)
	removed := answer("new", "n3") // in the same cluster, and unaware of its removal
	require.Len(t, withoutGivenUp([]*internalv1.HelloResponse{recovered, removed}), 2)
}
