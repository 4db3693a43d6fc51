package placement

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/plan"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// hotBench is a standalone node that always reports the shard of the namespace "live" as hot. The load comes from "live" and
// from one other namespace.
type hotBench struct {
	*moverBench
	loads *Loads
	// large, if set, makes the namespace "live" cause all of the load, with writes of 1 GiB.
	large bool
}

func newHotBench(t *testing.T) *hotBench {
	t.Helper()
	b := &hotBench{moverBench: newMoverBench(t)}
	_, err := b.CreateNamespaces(t.Context(), "acme", []string{"n1", "n2"}, tenancy.Limits{}.WithDefaults())
	require.NoError(t, err)
	for _, id := range []shards.ShardID{2, 3} { // mark each first replica as a voter, as the node's agent would
		require.NoError(t, b.ChangePlacement(t.Context(), id, func(placed *internalv1.PlacementRecord) bool {
			placed.GetReplicas()[0].State = internalv1.ReplicaState_REPLICA_STATE_VOTER
			return true
		}))
	}
	return b
}

// lead simulates a new placement leader. It runs a new namespace mover for long enough to react to the hot shard, and returns the moves
// in progress.
func (b *hotBench) lead() []namespaces.Move {
	b.t.Helper()
	route := b.route("live")
	directory := cluster.NewDirectory("")
	directory.Seed(&internalv1.Directory{Revision: 1, Nodes: map[string]*internalv1.NodeRecord{catalogtest.NodeID: {}}})
	b.loads = NewLoads(directory, func(_ context.Context, node string) (*internalv1.LoadResponse, error) {
		hot := &internalv1.ReplicaLoad{Shard: uint64(route.Shard), Leads: true, Applying: 0.9, Writes: 9000, Busiest: []*internalv1.NamespaceLoad{
			{NamespaceId: 4711, Writes: 5000}, {NamespaceId: uint64(route.Namespace), Writes: 4000},
		}}
		if b.large {
			hot.Writes, hot.AppliedBytes = 0.125, 1<<27
			hot.Busiest = []*internalv1.NamespaceLoad{{NamespaceId: uint64(route.Namespace), Writes: 0.125, WrittenBytes: 1 << 27}}
		}
		return &internalv1.LoadResponse{NodeId: node, DiskFreeBytes: 1 << 40, Replicas: []*internalv1.ReplicaLoad{
			hot, {Shard: uint64(5 - route.Shard), Leads: true},
		}}, nil
	})
	m := NewMover("here", leads("here"), b.Catalog, b.loads, func() time.Time { return b.now }, slog.New(slog.DiscardHandler))
	for range 10 {
		require.NoError(b.t, m.checkHotShards(b.t.Context()))
	}
	moves, err := b.Moves(b.t.Context())
	require.NoError(b.t, err)
	return moves
}

func (b *hotBench) route(name string) namespaces.Route {
	b.t.Helper()
	route, err := b.Locate(b.t.Context(), "acme", name)
	require.NoError(b.t, err)
	return route
}

func (b *hotBench) steering() *Steering {
	return NewSteering(b.Catalog, b.loads, func() time.Time { return b.now })
}

func (b *hotBench) advice() string {
	b.t.Helper()
	view, _, err := b.steering().View(b.t.Context())
	require.NoError(b.t, err)
	advice := b.steering().HotShards(b.t.Context(), view, plan.Policy{})
	require.Len(b.t, advice, 1)
	return advice[0]
}

func TestANewLeaderDoesNotMoveANamespaceAgainWithinAnHour(t *testing.T) {
	t.Parallel()
	b := newHotBench(t)
	first := b.route("live")
	outdated, err := b.MoveCandidate(t.Context(), first.Namespace)
	require.NoError(t, err)
	moves := b.lead()
	require.Len(t, moves, 1, b.advice())
	require.Equal(t, "acme/live", moves[0].Name())
	require.Contains(t, moves[0].Record.GetReason(), "is hot at 90 % load")
	require.Contains(t, b.advice(), "a namespace move is in progress")
	b.turn(b.Catalog)
	require.Equal(t, 5-first.Shard, b.route("live").Shard)
	require.ErrorContains(t, b.BeginRelief(t.Context(), outdated, first.Shard, ""), "it has just been moved", "a deposed leader")

	b.now = b.now.Add(plan.MoveCooldown - time.Second)
	require.Empty(t, b.lead())
	b.now = b.now.Add(time.Second)
	require.Len(t, b.lead(), 1)

	require.NoError(t, b.CancelMove(t.Context(), "acme", "live"))
	b.turn(b.Catalog)
	require.Empty(t, b.lead(), "an operator has canceled the move")
}

func TestQuietNamespaceIsMovedAwayFromALargeNamespace(t *testing.T) {
	t.Parallel()
	b := newHotBench(t)
	b.large = true
	for range 6 {
		b.write("key")
	}
	hot := b.route("live").Shard
	require.Equal(t, hot, b.route("n2").Shard)

	moves := b.lead()
	require.Len(t, moves, 1, b.advice())
	require.Equal(t, "acme/n2", moves[0].Name())
	require.Contains(t, moves[0].Record.GetReason(), "too large to move")
	b.turn(b.Catalog)
	require.Equal(t, 5-hot, b.route("n2").Shard)
	require.Empty(t, b.lead())
	require.Contains(t, b.advice(), "acme/live has the shard to itself")
}

func TestListNamespacesResumesFromItsCursorAndWrapsAround(t *testing.T) {
	t.Parallel()
	b := newHotBench(t)
	_, err := b.CreateNamespaces(t.Context(), "acme", []string{"n3", "n4"}, tenancy.Limits{}.WithDefaults())
	require.NoError(t, err)
	shard := b.route("live").Shard
	all, after := b.steering().listNamespaces(t.Context(), shard, "", 10)
	require.Len(t, all, 3)
	require.Empty(t, after)

	ids, after := b.steering().listNamespaces(t.Context(), shard, "", 2)
	require.Equal(t, all[:2], ids)
	ids, after = b.steering().listNamespaces(t.Context(), shard, after, 2)
	require.Equal(t, []uint64{all[2], all[0]}, ids)
	ids, _ = b.steering().listNamespaces(t.Context(), shard, after, 10)
	require.ElementsMatch(t, all, ids)
}

func TestHotShardsAreNotRebalancedWhilePlacementIsPaused(t *testing.T) {
	t.Parallel()
	b := newHotBench(t)
	require.NoError(t, b.steering().Pause(t.Context(), ""))
	require.Empty(t, b.lead())
	require.Contains(t, b.advice(), "while placement is paused")
	require.NoError(t, b.steering().Resume(t.Context()))
	require.Len(t, b.lead(), 1)
}

func TestNewNamespacesAvoidHotShards(t *testing.T) {
	t.Parallel()
	b := newHotBench(t)
	create := func(name string) shards.ShardID {
		_, err := b.CreateNamespaces(t.Context(), "acme", []string{name}, tenancy.Limits{}.WithDefaults())
		require.NoError(t, err)
		return b.route(name).Shard
	}
	require.NoError(t, b.MarkHot(t.Context(), 3))
	for _, name := range []string{"a", "b", "c"} {
		require.EqualValues(t, 2, create(name))
	}
	b.now = b.now.Add(10 * time.Minute)
	require.EqualValues(t, 3, create("later"))
	require.NoError(t, b.MarkHot(t.Context(), 2))
	require.NoError(t, b.MarkHot(t.Context(), 3))
	require.EqualValues(t, 3, create("all-are-hot"))
}

func TestHealthyShards(t *testing.T) {
	t.Parallel()
	record := &internalv1.PlacementRecord{Replicas: []*internalv1.ReplicaRecord{{NodeId: "a"}, {NodeId: "b"}}}
	view := plan.View{Shards: []plan.Shard{{ID: 2, Record: record}, {ID: 3, Record: record}, {ID: 4, Record: record}, {ID: 5, Record: record}}}
	reports := map[string]*internalv1.LoadResponse{
		"a": {Replicas: []*internalv1.ReplicaLoad{{Shard: 2, Leads: true}, {Shard: 3}, {Shard: 4, Leads: true, AppliedIndex: 20_000}, {Shard: 5, Leads: true}}},
		"b": {Replicas: []*internalv1.ReplicaLoad{{Shard: 2}, {Shard: 3}, {Shard: 4}}},
	}
	require.Equal(t, map[uint64]bool{2: true, 3: false, 4: false, 5: false}, healthyShards(view, reports, nil))
	require.False(t, healthyShards(view, reports, map[string]bool{"b": true})[2])
}
