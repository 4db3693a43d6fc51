package e2e

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestClusterGainsRegions assigns the nodes of a running cluster to three regions, and sets a preferred region for leaders. It then stops
// and restarts the nodes in that region.
func TestClusterGainsRegions(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		regions := []string{"east", "east", "west", "west", "north"}
		const observer = 4
		c := process.NewCluster(t, len(regions), "--data-shards", "2")
		c.WaitReplicated(t, 0, 3, time.Minute)
		run := operatorOf(t, c, observer)
		await := func(what string, holds func(*adminv1.GetPlacementResponse) bool) {
			t.Helper()
			require.Eventually(t, func() bool {
				p := &adminv1.GetPlacementResponse{}
				return protojson.Unmarshal([]byte(run("placement status -o json").Stdout), p) == nil && holds(p)
			}, 2*time.Minute, time.Second, what)
		}
		ledFrom := func(region string) func(*adminv1.GetPlacementResponse) bool {
			return func(*adminv1.GetPlacementResponse) bool {
				return slices.Equal(leaderRegions(regions, c.Status(observer)), []string{region})
			}
		}

		for i, node := range c.Nodes {
			node.Stop(t)
			spelled := regions[i]
			if i == 1 {
				spelled = strings.ToUpper(spelled) // region names are case-insensitive
			}
			node.Start(t, "--region", spelled, "--zone", "a")
			if i == 0 {
				await("the other nodes are named", func(p *adminv1.GetPlacementResponse) bool {
					return slices.Contains(p.GetWarnings(), "replicas are not rebalanced while only some nodes have a region: set --region on n2, n3, n4, n5")
				})
			}
		}
		await("the cluster survives the loss of each region", func(p *adminv1.GetPlacementResponse) bool {
			return len(p.GetRegions()) == 3 && !slices.ContainsFunc(p.GetRegions(), func(r *adminv1.PlacementRegion) bool {
				return !r.GetSurvivesLoss() || len(r.GetRoundTrips()) < 2
			})
		})

		for args, code := range map[string]int{
			"placement prefer-regions": usage, "placement prefer-regions east --clear": usage,
			"placement prefer-regions south": failed, "placement prefer-regions west west": failed, "placement drain n5": failed,
		} {
			require.Equal(t, code, run(args).Code, args)
		}
		require.Equal(t, done, run("placement prefer-regions West east").Code)
		await("the first region leads", ledFrom("west"))
		require.Regexp(t, `west +2 +3 +#1 +yes +[\d.]+ ms`, run("placement status").Stdout)

		// Stop both nodes in "west". Leadership must move to "east", the next preferred region.
		c.Nodes[2].Stop(t)
		c.Nodes[3].Stop(t)
		require.Equal(t, []string{"east"}, leaderRegions(regions, c.Status(0), c.Status(1)), "a shutdown follows the preference")
		await("the risk is reported", func(p *adminv1.GetPlacementResponse) bool { return !p.GetRegions()[0].GetSurvivesLoss() })
		_, err := c.Client(t, observer).Namespace("default").KV.Put(t.Context(), "a", nil, nil)
		require.NoError(t, err)

		c.Nodes[2].Start(t, "--region", "west", "--zone", "a")
		c.Nodes[3].Start(t, "--region", "west", "--zone", "a")
		await("the leaders return", ledFrom("west"))

		require.Equal(t, done, run("placement prefer-regions --clear").Code)
		await("the leaders spread", func(*adminv1.GetPlacementResponse) bool { return len(leaderRegions(regions, c.Status(observer))) > 1 })
		require.Contains(t, run("audit list --action PreferRegions").Stdout, "preferred regions set to west, east")
	})
}

// leaderRegions returns the sorted regions of the Raft leaders that the given statuses report. A shard without a leader counts as "".
func leaderRegions(regions []string, statuses ...*process.ClusterStatus) []string {
	found := make(map[string]bool)
	for _, status := range statuses {
		regionOf := make(map[string]string)
		for _, n := range status.Nodes {
			regionOf[n.NodeID] = regions[n.Name[1]-'1']
		}
		for _, s := range status.Shards {
			found[regionOf[s.LeaderNode]] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}
