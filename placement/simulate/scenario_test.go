package simulate_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/plan"
	"github.com/flotillakv/flotilla/placement/simulate"
)

// TestScenarios runs the scenarios in testdata. Their commands:
//
//	cluster nodes=N zones=N shards=N [replication=3] [regions=N]
//	                                                   builds a synthetic cluster
//	run [duration=DURATION]                            simulates it with events, one per line
//
// Copying a replica takes ten seconds.
func TestScenarios(t *testing.T) {
	t.Parallel()
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		t.Helper()
		var cluster plan.View
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			t.Helper()
			var err error
			switch d.Cmd {
			case "cluster":
				shape := simulate.Shape{Replication: 3}
				d.ScanArgs(t, "nodes", &shape.Nodes)
				d.ScanArgs(t, "zones", &shape.Zones)
				d.ScanArgs(t, "shards", &shape.Shards)
				d.MaybeScanArgs(t, "replication", &shape.Replication)
				d.MaybeScanArgs(t, "regions", &shape.Regions)
				if cluster, err = simulate.Make(shape, chance(1)); err != nil {
					return err.Error() + "\n"
				}
				return "ok\n"
			case "run":
				config := configOf(t, cluster, 1, strings.Fields(d.Input)...)
				if d.HasArg("duration") {
					var text string
					d.ScanArgs(t, "duration", &text)
					config.Duration, err = time.ParseDuration(text)
					require.NoError(t, err)
				}
				result, err := simulate.Run(config)
				if err != nil {
					return err.Error() + "\n"
				}
				return told(result)
			default:
				d.Fatalf(t, "unknown command %q", d.Cmd)
				return ""
			}
		})
	})
}

// chance returns a deterministic random source for a seed.
func chance(seed uint64) func(int) int { return rand.New(rand.NewPCG(seed, 0)).IntN }

func configOf(t *testing.T, cluster plan.View, seed uint64, events ...string) simulate.Config {
	t.Helper()
	config := simulate.Config{Cluster: cluster, ShardBytes: 1 << 30, BytesPerSecond: 1 << 30 / 10, Draw: chance(seed)}
	for _, text := range events {
		at, what, _ := strings.Cut(text, ":")
		when, err := time.ParseDuration(at)
		require.NoError(t, err)
		event, err := simulate.ParseEvent(when, what)
		require.NoError(t, err)
		config.Events = append(config.Events, event)
	}
	return config
}

func told(r *simulate.Result) string {
	var text strings.Builder
	for _, p := range r.Phases {
		rest := "not at rest before the next"
		if p.Rest != simulate.NoRest {
			rest = "at rest after " + p.Rest.Round(time.Second).String()
		}
		fmt.Fprintf(&text, "%v %s: %s\n", p.At, strings.Join(p.What, ", "), rest)
		fmt.Fprintf(&text, "  %d replicas came; nodes differed by up to %d replicas and %d leaders\n", p.Added, p.Replicas, p.Leads)
		if p.Missing > 0 {
			fmt.Fprintf(&text, "  a voter was missing for %v, a quorum for %v\n", p.Missing.Round(time.Second), p.NoQuorum.Round(time.Second))
		}
	}
	fmt.Fprintf(&text, "end: %v\n", r.End)
	for _, note := range r.Notes {
		fmt.Fprintf(&text, "! %s\n", note)
	}
	return text.String()
}

// A generated cluster starts out balanced and needs no placement steps. Everything that a simulation reports is therefore caused by the
// simulated events.
func TestSyntheticClustersNeedNoPlacementSteps(t *testing.T) {
	t.Parallel()
	for nodes := 3; nodes <= 12; nodes++ {
		for zones := 1; zones <= min(nodes, 5); zones++ {
			cluster, err := simulate.Make(simulate.Shape{Nodes: nodes, Zones: zones, Shards: 40, Replication: 3}, chance(uint64(nodes)))
			require.NoError(t, err)
			require.Empty(t, plan.Plan(cluster, plan.Policy{}), "%d nodes in %d zones", nodes, zones)
		}
	}
}

// After random nodes join and fail, every shard has all of its voters and the nodes are balanced.
func TestSimulatedClustersEndUpBalanced(t *testing.T) {
	t.Parallel()
	for seed := range uint64(20) {
		cluster, err := simulate.Make(simulate.Shape{Nodes: 9, Zones: 3, Shards: 60, Replication: 3}, chance(seed))
		require.NoError(t, err)
		result, err := simulate.Run(configOf(t, cluster, seed,
			"1m:join=3", "3m:kill=1", "5m:grow=20", "20m:kill=1", "1h:drain=1", "3h:revive", "3h:undrain"))
		require.NoError(t, err)
		last := result.Phases[len(result.Phases)-1]
		require.NotEqual(t, simulate.NoRest, last.Rest)
		require.Zero(t, result.End.Missing+result.End.Leaving+result.NoQuorum, "seed %d: %v", seed, result.End)
		require.LessOrEqual(t, result.End.Replicas, 1, "seed %d", seed)
		require.LessOrEqual(t, result.End.Leads, 2, "seed %d", seed)
	}
}

// A simulation does not modify its input cluster, so a second run gives the same result.
func TestSimulationDoesNotModifyItsInput(t *testing.T) {
	t.Parallel()
	cluster, err := simulate.Make(simulate.Shape{Nodes: 5, Zones: 1, Shards: 10, Replication: 3}, chance(1))
	require.NoError(t, err)
	config := configOf(t, cluster, 1, "0:kill=1", "1h:drain=1", "2h:grow=3")
	before, err := simulate.Run(config)
	require.NoError(t, err)
	config.Draw = chance(1)
	again, err := simulate.Run(config)
	require.NoError(t, err)
	require.Equal(t, before, again)
}
