package placement

import (
	"cmp"
	"slices"

	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// Successors returns the IDs of the nodes that can take over leadership from the given node, best first. It is used when the node
// gives up all of its shards at once, for example before a shutdown. links may be nil.
func Successors(self string, directory *cluster.Directory, links Links) []string {
	standings := make(map[string]standing)
	var list []string
	for id, record := range directory.Nodes() {
		if id != self && record.GetDeadSinceMs() == 0 && record.GetState() == internalv1.NodeState_NODE_STATE_ACTIVE {
			list, standings[id] = append(list, id), standingOf(id, directory, links)
		}
	}
	slices.SortFunc(list, func(a, b string) int { return standings[a].compare(standings[b]) })
	return list
}

// A standing says how suitable a node is to take over leadership. Every transfer that does not go to the assigned leader chooses
// its target by standing. Availability comes first and the region second, as in the planner (see plan.LeaderRank).
type standing struct {
	// unfit is 1 if the node is unreachable, drained, stopping or low on disk space. slow is 1 if it is slow or unreliable.
	unfit, slow int
	// cuts is the number of nodes that the node has a broken link with.
	cuts int
	// rank is the result of plan.LeaderRank.
	rank int
}

func standingOf(node string, directory *cluster.Directory, links Links) standing {
	records := directory.Records()
	record := records.GetNodes()[node]
	s := standing{rank: plan.LeaderRank(records.GetCluster().GetPreferredRegions(), record)}
	if record.GetState() != internalv1.NodeState_NODE_STATE_ACTIVE || record.GetDrain() != nil || links != nil && !links.Reachable(node) {
		s.unfit = 1
	}
	if links != nil {
		s.cuts = links.CutFrom(node)
		if links.SlowDisk(node) {
			s.slow = 1
		}
	}
	return s
}

// compare returns a negative number if s is the better standing.
func (s standing) compare(other standing) int {
	return cmp.Or(cmp.Compare(s.unfit, other.unfit), cmp.Compare(s.slow, other.slow), cmp.Compare(s.cuts, other.cuts), cmp.Compare(s.rank, other.rank))
}

// bestTransfer returns a transfer to the voter with the best standing, among those whose node is eligible. It returns no action if
// there is none. Different values of spread choose different voters among equals.
func (o agentView) bestTransfer(placed *internalv1.PlacementRecord, here local, spread uint64, eligible func(node string) bool) action {
	var best []action
	var top standing
	for _, r := range placed.GetReplicas() {
		if !o.mayLead(r, here) || !eligible(r.GetNodeId()) {
			continue
		}
		s := o.standing(r.GetNodeId())
		if len(best) == 0 || s.compare(top) < 0 {
			best, top = nil, s
		}
		if s == top {
			best = append(best, action{verb: verbTransfer, replica: r.GetReplicaId(), node: r.GetNodeId()})
		}
	}
	if len(best) == 0 {
		return action{}
	}
	return best[spread%uint64(len(best))]
}
