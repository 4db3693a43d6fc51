package placement

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// The first request for load reports waits for at most one second, even if nodes hang. Later requests get the cached reports
// while a refresh runs.
func TestLoadReportsAreCachedAndSlowNodesTimeOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		t.Helper()
		directory := cluster.NewDirectory("")
		directory.Seed(&internalv1.Directory{Revision: 1, Nodes: map[string]*internalv1.NodeRecord{
			"works": {}, "hangs": {}, "is older": {}, "is another": {},
			"is dead": {DeadSinceMs: 1}, "was removed": {State: internalv1.NodeState_NODE_STATE_REMOVED},
		}})
		rounds, down := 0, false
		loads := NewLoads(directory, func(ctx context.Context, node string) (*internalv1.LoadResponse, error) {
			switch node {
			case "works":
				if rounds++; down {
					return nil, errors.New("it is down")
				}
				return &internalv1.LoadResponse{NodeId: node, Processor: float64(rounds)}, nil
			case "hangs":
				<-ctx.Done()
				return nil, ctx.Err()
			case "is older":
				return nil, status.Error(codes.Unimplemented, "unknown method")
			case "is another":
				return &internalv1.LoadResponse{NodeId: "somebody"}, nil
			default:
				t.Errorf("unexpected load request to %s", node)
				return nil, nil
			}
		})

		requireRound := func(want int, known map[string]*internalv1.LoadResponse) {
			t.Helper()
			require.Len(t, known, 1)
			require.InDelta(t, want, known["works"].GetProcessor(), 0)
		}

		began := time.Now()
		requireRound(1, loads.Known(t.Context()))
		require.Equal(t, loadTimeout, time.Since(began))
		requireRound(1, loads.Fresh(t.Context()))
		require.Equal(t, loadTimeout, time.Since(began), "recent results are reused without waiting")

		<-time.After(loadEvery)
		began = time.Now()
		requireRound(1, loads.Known(t.Context()))
		require.Zero(t, time.Since(began), "the call does not block")
		requireRound(2, loads.Fresh(t.Context()))
		require.Equal(t, map[string]bool{"hangs": true, "is another": true}, loads.Silent())

		down = true
		<-time.After(loadMaxAge / 2)
		requireRound(2, loads.Fresh(t.Context()))
		require.True(t, loads.Silent()["works"], "the node counts as silent, although its last report is still valid")
		<-time.After(loadMaxAge / 2)
		require.Empty(t, loads.Fresh(t.Context()), "the last report eventually expires")

		down = false
		<-time.After(loadFresh)
		loads.Fresh(t.Context())
		require.False(t, loads.Silent()["works"])
	})
}

// Replica reports are combined into shard loads, and node reports are converted to fractions of each node's capacity.
func TestLoadReportsAreAggregated(t *testing.T) {
	t.Parallel()
	view := plan.View{Nodes: []plan.Node{{ID: "a"}, {ID: "b"}, {ID: "silent"}}, Shards: []plan.Shard{{ID: 4}, {ID: 2}, {ID: 3}}}
	addLoad(&view, map[string]*internalv1.LoadResponse{
		"a": {
			Processor: 0.5, MemoryBytes: 1, MemoryLimitBytes: 4, DataBytes: 60, DiskFreeBytes: 150, DiskReserveBytes: 50,
			Replicas: []*internalv1.ReplicaLoad{{Shard: 4, Leads: true, Writes: 100, Reads: 10, Applying: 0.1}, {Shard: 2, Writes: 7, DiskBytes: 5}},
		},
		"b": {
			DataBytes: 40, DiskFreeBytes: 50, DiskReserveBytes: 60, // all of the node's free disk space is within its reserve
			Replicas: []*internalv1.ReplicaLoad{{Shard: 4, Writes: 9000, Reads: 5, Applying: 0.2, DiskBytes: 3}},
		},
	})
	require.Equal(t, &plan.NodeLoad{Processor: 0.5, Memory: 0.25, Disk: 0.375, DiskBytes: 160}, view.Nodes[0].Load)
	require.Equal(t, &plan.NodeLoad{Disk: 1, DiskBytes: 40}, view.Nodes[1].Load)
	require.Nil(t, view.Nodes[2].Load)
	require.Equal(t, plan.ShardLoad{Writes: 100, Reads: 15, Applying: 0.2, Bytes: 40}, view.Shards[0].Load, "the write rate must come from the leader, not from follower b")
	require.Equal(t, plan.ShardLoad{Writes: 7, Bytes: 5 + 55/2}, view.Shards[1].Load, "the size includes a share of the Raft logs")
	require.Zero(t, view.Shards[2].Load)
}

func TestLowLoadOnTheSystemShardIsIgnored(t *testing.T) {
	t.Parallel()
	view := plan.View{Shards: []plan.Shard{{ID: 1}, {ID: 2}}}
	addLoad(&view, map[string]*internalv1.LoadResponse{
		"a": {Replicas: []*internalv1.ReplicaLoad{{Shard: 1, Applying: 0.03}, {Shard: 2, Applying: 0.03}}},
	})
	require.Zero(t, view.Shards[0].Load.Applying)
	require.NotZero(t, view.Shards[1].Load.Applying)
}

// A namespace's read rate is the sum over its replicas, and its write rate is the rate that the leader reports. An older node reports
// only writes.
func TestNamespaceLoadIsAggregatedAcrossReplicas(t *testing.T) {
	t.Parallel()
	report := func(r *internalv1.ReplicaLoad, busiest ...*internalv1.NamespaceLoad) *internalv1.LoadResponse {
		r.Shard, r.Busiest = 2, busiest
		return &internalv1.LoadResponse{Replicas: []*internalv1.ReplicaLoad{r}}
	}
	loads := shardLoads(map[string]*internalv1.LoadResponse{
		"a follower": report(&internalv1.ReplicaLoad{Writes: 900, AppliedBytes: 9000, Reads: 7, ReadBytes: 70},
			&internalv1.NamespaceLoad{NamespaceId: 1, Writes: 800, Reads: 3, ReadBytes: 30},
			&internalv1.NamespaceLoad{NamespaceId: 2, Writes: 100, Reads: 4, ReadBytes: 40}),
		"b leader": report(&internalv1.ReplicaLoad{Leads: true, Writes: 10, AppliedBytes: 100, Reads: 5, ReadBytes: 50},
			&internalv1.NamespaceLoad{NamespaceId: 1, Writes: 10, WrittenBytes: 100, Reads: 5, ReadBytes: 50}),
		"c older": report(&internalv1.ReplicaLoad{Writes: 11, AppliedBytes: 110, Reads: 1}, &internalv1.NamespaceLoad{NamespaceId: 1, Writes: 11}),
	})
	require.Equal(t, plan.ShardLoad{Writes: 10, WrittenBytes: 100, Reads: 13, ReadBytes: 120, Busiest: []plan.NamespaceLoad{
		{ID: 1, Writes: 10, WrittenBytes: 100, Reads: 8, ReadBytes: 80}, {ID: 2, Reads: 4, ReadBytes: 40},
	}}, loads[2])
}
