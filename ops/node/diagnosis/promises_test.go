package diagnosis_test

import (
	"math/bits"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/flotillakv/flotilla/ops/node/diagnosis"
	"github.com/flotillakv/flotilla/ops/node/links"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

const allNodes = "abcde"

// acceptsWrites models Raft without the stopped nodes: each shard needs a voter with free space that reaches a quorum of voters.
func (s *survey) acceptsWrites(stopped string) bool {
	runs := func(id string) bool { return s.health(id) != nil && !strings.Contains(stopped, id) }
	reaches := func(from, to string) bool {
		return !slices.ContainsFunc(s.Links, func(l links.Broken) bool {
			return (l.From == from && l.To == to || l.From == to && l.To == from) && (l.Via == "" || !runs(l.Via))
		})
	}
	for shard, placed := range s.Directory.GetPlacements() {
		var working []string
		for _, r := range placed.GetReplicas() {
			if id := r.GetNodeId(); runs(id) && !s.health(id).GetHungDisk() && s.health(id).GetReplicas()[shard-1].GetCurrent() {
				working = append(working, id)
			}
		}
		if !slices.ContainsFunc(working, func(leader string) bool {
			followers := slices.DeleteFunc(slices.Clone(working), func(id string) bool { return !reaches(leader, id) })
			return !s.health(leader).GetReadOnly() && len(followers) > len(placed.GetReplicas())/2
		}) {
			return false
		}
	}
	return true
}

func randomSurvey(t *rapid.T) *survey {
	s, node := healthy(len(allNodes)), rapid.SampledFrom(strings.Split(allNodes, ""))
	s.setRegions(rapid.StringMatching("[xyz]{5}").Draw(t, "regions"))
	for _, shard := range []uint64{1, 2} {
		placed := s.Directory.GetPlacements()[shard]
		placed.Replicas = rapid.Permutation(placed.GetReplicas()).Draw(t, "voters")[:rapid.SampledFrom([]int{5, 5, 5, 3, 1}).Draw(t, "replication")]
	}
	for range rapid.IntRange(0, 5).Draw(t, "faults") {
		id := node.Draw(t, "node")
		switch fault := rapid.SampledFrom([]string{"full", "full", "link", "link", "behind", "hung", "down"}).Draw(t, "fault"); {
		case s.health(id) == nil:
		case fault == "full":
			s.health(id).ReadOnly = true
		case fault == "behind":
			s.replica(id).Current = false
		case fault == "hung":
			s.health(id).HungDisk = true
		case fault == "down":
			s.kill(id)
		default:
			ends := rapid.SliceOfNDistinct(node, 3, 3, rapid.ID).Draw(t, "link")
			s.Links = append(s.Links, links.Broken{From: ends[0], To: ends[1], Via: rapid.SampledFrom([]string{ends[2], ""}).Draw(t, "detour")})
		}
	}
	return s
}

// TestPromisesOfTheStatusHold stops every set of nodes that the status of a random cluster calls safe.
func TestPromisesOfTheStatusHold(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		for range 20 { // most clusters have too few or too many faults to be interesting
			s := randomSurvey(t)
			status := diagnosis.Diagnose(s.Survey)
			nodesIn := func(match func(int, *internalv1.NodeRecord) bool) (ids string) {
				for i, id := range strings.Split(allNodes, "") {
					if match(i, s.Directory.GetNodes()[id]) {
						ids += id
					}
				}
				return ids
			}
			for set := uint(1); set < 1<<len(allNodes); set++ {
				if stopped := nodesIn(func(i int, _ *internalv1.NodeRecord) bool { return set>>i&1 == 1 }); bits.OnesCount(set) <= int(status.GetToleratedNodeFailures()) {
					require.True(t, s.acceptsWrites(stopped), "without %s: %v", stopped, status)
				}
			}
			for _, n := range status.GetNodes() {
				require.True(t, !n.GetOkToStop() || !s.acceptsWrites("") || s.acceptsWrites(n.GetId()), "without %s: %v", n.GetId(), status)
			}
			for _, region := range status.GetRegions() {
				stopped := nodesIn(func(_ int, n *internalv1.NodeRecord) bool { return n.GetRegion() == region.GetName() })
				require.True(t, !region.GetSurvivesLoss() || s.acceptsWrites(stopped), "without %s: %v", stopped, status)
			}
		}
	})
}
