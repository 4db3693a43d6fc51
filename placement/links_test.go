package placement

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// cuts maps each node to its number of broken links. A negative count marks an unreachable node.
type cuts map[string]int

func (c cuts) Reachable(node string) bool { return c[node] >= 0 }
func (c cuts) CutFrom(node string) int    { return max(0, c[node]) }

// probed is a fake of the network state that also reports slow disks. Node names are single letters, and the slow field lists the
// nodes whose disk is slow.
type probed struct {
	cuts
	slow string
}

func (probed) GivesUpLeaders() bool        { return false }
func (p probed) SlowDisk(node string) bool { return strings.Contains(p.slow, node) }

func TestLeadershipAvoidsBrokenLinksAndSlowDisks(t *testing.T) {
	t.Parallel()
	// In each case, node "a" is the leader. The want field names the node to which it should transfer leadership.
	for name, test := range map[string]struct {
		cuts                    cuts
		assigned, drained, want string
		slow                    string
		slowDisk, verySlowDisk  bool
	}{
		"leaves a very slow disk":           {assigned: "a", slowDisk: true, verySlowDisk: true, slow: "b", want: "c"},
		"stays if all disks are slow":       {assigned: "a", slowDisk: true, verySlowDisk: true, slow: "bc"},
		"does not return to a slow disk":    {assigned: "b", slow: "b"},
		"prefers a bad link to a slow disk": {cuts: cuts{"a": 1, "b": 1}, assigned: "a", slow: "c"},
		"moves to the third node":           {cuts: cuts{"a": 1, "b": 1}, assigned: "a", want: "c"},
		"stays on a slow disk":              {cuts: cuts{"a": 1, "b": 1}, assigned: "a", slowDisk: true},
		"does not move back":                {cuts: cuts{"b": 1, "c": 1}, assigned: "b"},
		"stays if no voter is better":       {cuts: cuts{"a": 1, "b": 2, "c": 1}, assigned: "a"},
		"avoids an unreachable node":        {cuts: cuts{"b": -1}, assigned: "b"},
		"avoids a drained node":             {cuts: cuts{"a": 1, "b": 1}, assigned: "a", drained: "c"},
		"leaves a drained node":             {cuts: cuts{"b": 1, "c": 1}, assigned: "b", drained: "a", want: "b"},
	} {
		placed := &internalv1.PlacementRecord{LeaderNodeId: test.assigned}
		nodes := make(map[string]*internalv1.NodeRecord)
		for i, id := range []string{"a", "b", "c"} {
			placed.Replicas = append(placed.Replicas, &internalv1.ReplicaRecord{ReplicaId: uint64(i + 1), NodeId: id, State: internalv1.ReplicaState_REPLICA_STATE_VOTER})
			nodes[id] = &internalv1.NodeRecord{State: internalv1.NodeState_NODE_STATE_ACTIVE}
		}
		if test.drained != "" {
			nodes[test.drained].Drain = &internalv1.NodeDrain{}
		}
		directory := cluster.NewDirectory("")
		directory.Seed(&internalv1.Directory{Revision: 1, Nodes: nodes})
		agent := NewAgent("a", nil, nil, directory, nil).WithLinks(probed{test.cuts, test.slow})
		require.Equal(t, test.want, agent.view().next(2, placed, local{replica: 1, leads: true, slowDisk: test.slowDisk, verySlowDisk: test.verySlowDisk}).node, name)
	}
}

// If the planner has not assigned a target for a leadership transfer, the agent chooses one. It prefers available nodes, and among those
// it follows the order of the preferred regions.
func TestLeadershipTransfersFollowThePreferredRegions(t *testing.T) {
	t.Parallel()
	// Each node is in a region that has the same name as the node. Node "a" is the leader, and the order of preference is d, c, a, b.
	for name, test := range map[string]struct {
		cuts                    cuts
		assigned, slow, drained string
		verySlowDisk, removed   bool
		// want is the expected target of the agent's leadership transfer. The field named successors lists, in order, the expected
		// transfer targets when the node shuts down.
		want, successors string
	}{
		"stays as assigned":                {assigned: "a", successors: "dcb"},
		"leaves a very slow disk":          {assigned: "a", verySlowDisk: true, want: "d", successors: "dcb"},
		"is removed":                       {assigned: "a", removed: true, drained: "d", want: "c", successors: "cbd"},
		"avoids a broken link":             {assigned: "a", cuts: cuts{"a": 1, "d": 1}, want: "c", successors: "cbd"},
		"puts links before the preference": {assigned: "d", cuts: cuts{"a": 1, "c": 1, "d": 2}, want: "b", successors: "bcd"},
		"moves to the next-best region":    {assigned: "d", slow: "d", want: "c", successors: "cbd"},
		"stays in the best healthy region": {assigned: "d", slow: "cd", successors: "bdc"},
	} {
		placed := placedOn(test.assigned, "a", voter, "b", voter, "c", voter, "d", voter)
		if test.removed {
			placed.Replicas[0].State = removing
		}
		nodes := make(map[string]*internalv1.NodeRecord)
		for _, id := range []string{"a", "b", "c", "d"} {
			nodes[id] = &internalv1.NodeRecord{State: internalv1.NodeState_NODE_STATE_ACTIVE, Region: id}
		}
		if test.drained != "" {
			nodes[test.drained].Drain = &internalv1.NodeDrain{}
		}
		directory := cluster.NewDirectory("")
		directory.Seed(&internalv1.Directory{Revision: 1, Nodes: nodes, Cluster: &internalv1.ClusterRecord{PreferredRegions: []string{"d", "c", "a"}}})
		links := probed{test.cuts, test.slow}
		here := local{replica: 1, leads: true, slowDisk: test.verySlowDisk, verySlowDisk: test.verySlowDisk}
		require.Equal(t, test.want, NewAgent("a", nil, nil, directory, nil).WithLinks(links).view().next(2, placed, here).node, name)
		require.Equal(t, test.successors, strings.Join(Successors("a", directory, links), ""), name)
	}
}
