package cli

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	placementcmd "github.com/flotillakv/flotilla/ops/cli/internal/cmd/placement"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// TestPlacementStatusOutput checks the output of `placement status` for a cluster with a moving replica, a dead node and a gateway.
func TestPlacementStatusOutput(t *testing.T) {
	t.Parallel()
	moment := timestamppb.New(time.Unix(1_700_000_000, 0))
	on := func(node, state string) *adminv1.PlacementReplica {
		return &adminv1.PlacementReplica{NodeId: node, State: state}
	}
	drawn := adminOutput(t, "placement status", &adminv1.GetPlacementResponse{
		Nodes: []*adminv1.PlacementNode{
			{Id: "1", Name: "n1", Zone: "a", Hosts: true, State: "active", Replicas: 2, Leads: 2},
			{Id: "2", Name: "n2", Zone: "b", Hosts: true, State: "dead", DeadSince: moment, Replicas: 1},
			{Id: "3", Name: "n3", Zone: "b", Hosts: true, State: "active", Replicas: 1, Drain: &adminv1.NodeDrain{Left: 1}},
			{Id: "4", Name: "gate", State: "active"},
		},
		Shards: []*adminv1.PlacementShard{
			{Id: 1, LeaderNodeId: "1", Replicas: []*adminv1.PlacementReplica{on("1", "voter"), on("2", "voter")}},
			{Id: 12, LeaderNodeId: "1", Replicas: []*adminv1.PlacementReplica{on("1", "voter"), on("2", "catching_up"), on("3", "removing")}},
		},
		Pause:    &adminv1.PlacementPause{Since: moment, By: "operator:eve", Reason: "new \x1b[31mswitches"},
		Warnings: []string{"n2 is dead"},
		Waits: []*adminv1.PlacementWait{
			{Shard: 1, NodeId: "3", Reason: "n1 has no room"}, {Shard: 12, NodeId: "3", Reason: "n1 has no room"}, {Shard: 12, Reason: "n2 does not answer"},
		},
	})
	require.Equal(t, strings.TrimPrefix(`
placement is paused since 2023-11-14T22:13:20Z by operator:eve: new \x1b[31mswitches
NODE   ZONE              REPLICAS                        LEADS                     STATE
n1     a               2 ████████████████████████      2 ████████████████████████  active
n2     b               1 ████████████                  0                           dead since 2023-11-14T22:13:20Z
n3     b               1 ████████████                  0                           drained, 1 left
gate                   0                               0                           active, gateway

SHARD    1   12
n1       ◆    ◆
n2       ●    +
n3            -

◆ leader  ● voter  + joining  - leaving
… the replicas of shards 1, 12 on n3 wait: n1 has no room
… shard 12 waits for a replica: n2 does not answer
! n2 is dead
`, "\n"), drawn)
}

// The placement controller reports why it is waiting. A command shows such a reason only if it concerns the node or shard that the
// command acts on.
func TestCommandsShowOnlyPlacementDelaysThatAffectTheirNodeOrShard(t *testing.T) {
	t.Parallel()
	placement := &adminv1.GetPlacementResponse{
		Nodes: []*adminv1.PlacementNode{{Id: "a1", Name: "n1"}, {Id: "a2", Name: "n2"}},
		Waits: []*adminv1.PlacementWait{{Shard: 1, NodeId: "a1", Reason: "n3 has no room"}, {Shard: 2, NodeId: "a2", Reason: "placement is paused"}},
	}
	first, second := "the replica of shard 1 on n1 waits: n3 has no room", "the replica of shard 2 on n2 waits: placement is paused"
	require.Equal(t, []string{first, second}, placementcmd.WaitsOn(placement, nil))
	require.Equal(t, []string{first}, placementcmd.WaitsOn(placement, []string{"n1"}))
	require.Equal(t, []string{second}, placementcmd.WaitsOn(placement, []string{"a2"}))
	require.Equal(t, []string{second}, placementcmd.WaitsOn(placement, []string{"2", "n1", "n3"}))
	require.Empty(t, placementcmd.WaitsOn(placement, []string{"n3"}))
	for shard := range uint64(9) {
		placement.Waits = append(placement.Waits, &adminv1.PlacementWait{Shard: 10 + shard, Reason: strings.Repeat("x", int(shard))})
	}
	require.Len(t, placementcmd.WaitsOn(placement, nil), 6, "five waits and a line about the rest")
}

// TestPlacementStatusShowsLoad checks the load figures in `placement status`. The replicas on n2 lag, and n3 reports no load.
func TestPlacementStatusShowsLoad(t *testing.T) {
	t.Parallel()
	on := func(node string, behind uint64) *adminv1.PlacementReplica {
		return &adminv1.PlacementReplica{NodeId: node, State: "voter", Load: &adminv1.ReplicaLoad{Behind: behind}}
	}
	drawn := adminOutput(t, "placement status", &adminv1.GetPlacementResponse{
		Nodes: []*adminv1.PlacementNode{
			{Id: "1", Name: "n1", Zone: "a", Hosts: true, State: "active", Replicas: 2, Leads: 2, Load: &adminv1.NodeLoad{
				Processor: 0.347, Memory: 0.12, Disk: 0.004, MemoryBytes: 180 << 20, DataBytes: 1288490189, DiskFreeBytes: 48 << 30,
			}},
			{Id: "2", Name: "n2", Zone: "b", Hosts: true, State: "active", Replicas: 2, Load: &adminv1.NodeLoad{
				Processor: 1, Memory: 0.95, Disk: 0.86, MemoryBytes: 1 << 30, DataBytes: 900 << 30, DiskFreeBytes: 150 << 30,
			}},
			{Id: "3", Name: "n3", Zone: "c", Hosts: true, State: "active", Replicas: 1},
		},
		Shards: []*adminv1.PlacementShard{
			{Id: 1, LeaderNodeId: "1", Replicas: []*adminv1.PlacementReplica{on("1", 0), on("2", 12), {NodeId: "3", State: "voter"}}},
			{Id: 2, LeaderNodeId: "1", Replicas: []*adminv1.PlacementReplica{on("1", 0), on("2", 123_456)}, Load: &adminv1.ShardLoad{Writes: 12_345, Reads: 0.2}},
		},
		Warnings: []string{"n2 uses 95 % of its memory"},
	})
	require.Equal(t, strings.TrimPrefix(`
NODE      ZONE              REPLICAS                        LEADS                     STATE
n1        a               2 ████████████████████████      2 ████████████████████████  active
n2        b               2 ████████████████████████      0                           active
n3        c               1 ████████████                  0                           active

NODE      CPU               MEMORY                     DISK
n1         35 % ███░░░░░░░   12 % █░░░░░░░░░   180MiB    0 % ░░░░░░░░░░  1.2GiB of data, 48GiB free
n2        100 % ██████████   95 % ██████████   1.0GiB   86 % █████████░  900GiB of data, 150GiB free

SHARD       1    2
n1          ◆    ◆
n2          ●123k●
n3          ●
writes/s       12k
reads/s          0

◆ leader  ● voter  + joining  - leaving  2k● is 2,000 log entries behind
! n2 uses 95 % of its memory
`, "\n"), drawn)
}

func TestPlacementStatusShowsRegions(t *testing.T) {
	t.Parallel()
	trip := func(region string, took time.Duration) []*adminv1.RegionRoundTrip {
		return []*adminv1.RegionRoundTrip{{Region: region, Time: durationpb.New(took)}}
	}
	drawn := adminOutput(t, "placement status", &adminv1.GetPlacementResponse{
		Nodes: []*adminv1.PlacementNode{
			{Id: "1", Name: "n1", Region: "east", Zone: "a", Hosts: true, State: "active", Leads: 2},
			{Id: "2", Name: "n2", Region: "west", Hosts: true, State: "active"},
		},
		Regions: []*adminv1.PlacementRegion{
			{Name: "east", Reason: "shard 1 would have no quorum", RoundTrips: trip("west", 20250*time.Microsecond)},
			{Name: "west", SurvivesLoss: true, RoundTrips: trip("east", 21*time.Millisecond)},
		},
		PreferredRegions: []string{"east"},
	})
	require.Regexp(t, `(?m)^n1 +east/a +0`, drawn)
	require.Contains(t, drawn, `
REGION  NODES  LEADS  PREFERRED  SURVIVES LOSS  RTT east  RTT west
east    1      2      #1         no             -         20.2 ms
west    1      0      -          yes            21.0 ms   -
! without east, shard 1 would have no quorum
`)
}
