package host_test

import (
	"bytes"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/raft/transport"
	"github.com/flotillakv/flotilla/shards/store"
)

// survive restarts one node of a stopped Raft group as the only survivor. Its transport is a StandIn, which simulates the responses
// of the lost members.
func (g *group) survive(id string) (*host.Host, *transport.StandIn) {
	g.t.Helper()
	return g.surviveWithLog(id, slog.DiscardHandler)
}

func (g *group) surviveWithLog(id string, log slog.Handler) (*host.Host, *transport.StandIn) {
	g.t.Helper()
	m, standIn := g.members[id], &transport.StandIn{}
	var err error
	m.store, err = store.Open(store.Config{Dir: m.dir + "/state"})
	require.NoError(g.t, err)
	m.host, err = host.Start(g.t.Context(), host.Config{NodeID: nodeID(id), Dir: m.dir + "/raft", Transport: standIn},
		m.store, m.markers, prometheus.NewRegistry(), slog.New(log), func(err error) { g.t.Errorf("%s halted: %v", id, err) })
	require.NoError(g.t, err)
	return m.host, standIn
}

// The leader and one follower are lost. The surviving replica keeps every acknowledged write, including writes that it did not know were
// committed. It then forms a group that new replicas can join.
func TestLastSurvivingReplicaKeepsAcknowledgedWrites(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{})
		n1, n2, n3 := g.three()
		before := time.Now().Add(-time.Second)
		for i := range 20 {
			g.put([]*host.Host{n1, n2, n3}, fmt.Sprint("key", i), "kept")
		}
		require.NoError(t, n3.Current(g.ctx(), dataShard))
		for _, id := range []string{"01", "02", "03"} {
			g.stop(id)
		}

		last := shards.ReplicaSpec{Shard: dataShard, Replica: 3}
		h, _ := g.survive("03") // this run only inspects the replica
		require.NoError(t, h.StartReplica(last))
		found, err := h.Inspect(g.ctx(), dataShard)
		require.NoError(t, err)
		require.True(t, found.Votes)
		require.ElementsMatch(t, []string{nodeID("01"), nodeID("02")}, found.Others)
		require.NotZero(t, found.Term)
		require.GreaterOrEqual(t, found.Index, found.Committed)
		require.WithinRange(t, found.Written, before, time.Now())
		g.stop("03")

		h, standIn := g.survive("03")
		require.NoError(t, h.StartReplica(last))
		again, err := h.Inspect(g.ctx(), dataShard)
		require.NoError(t, err)
		require.Equal(t, found, again, "inspecting the replica does not modify it")
		standIn.Speak()
		for range 2 { // the second call checks that Outlive is idempotent
			require.NoError(t, h.Outlive(g.ctx(), dataShard))
		}
		g.stop("03")

		h = g.start("03") // a normal start, with a real transport
		require.NoError(t, h.StartReplica(last))
		g.put([]*host.Host{h}, "new", "written")
		require.Equal(t, "kept", g.get(h, "key19"))
		members, err := h.Membership(g.ctx(), dataShard)
		require.NoError(t, err)
		require.Equal(t, []shards.Member{{Replica: 3, Node: nodeID("03"), Voter: true}}, members)
		n4, n5 := g.start("04"), g.start("05")
		g.add(h, n4, "04", 4)
		g.add(h, n5, "05", 5)
		require.Equal(t, "written", g.get(n4, "new"))
		require.Equal(t, "kept", g.get(n5, "key0"))
	})
}

// The Inspect method must work on an empty replica. A replica is empty if its node stopped right after the replica joined the group.
func TestEmptyReplicaCanBeInspected(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{})
		n1, n2 := g.start("01"), g.start("02")
		require.NoError(t, n1.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: 1, First: true}))
		require.NoError(t, n1.WaitReady(g.ctx()))
		g.network.Cut(nodeID("02"), true)
		require.NoError(t, n1.AddNonVoting(g.ctx(), dataShard, 2, nodeID("02")))
		require.NoError(t, n2.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: 2}))
		g.stop("02")
		h, _ := g.survive("02")
		require.NoError(t, h.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: 2}))
		found, err := h.Inspect(g.ctx(), dataShard)
		require.NoError(t, err)
		require.Equal(t, host.Copy{Shard: dataShard, Replica: 2}, found)
	})
}

// slowReplay is a log writer that blocks briefly whenever the Raft engine logs an added member. This simulates a busy machine.
type slowReplay struct{}

func (slowReplay) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte("applied ADD")) {
		<-time.After(50 * time.Millisecond)
	}
	return len(line), nil
}

// After a start, the stored state can already contain the last write while the engine is still replaying membership changes. The Inspect
// method must wait for that replay before it reports the members.
func TestInspectWaitsUntilMembershipChangesAreReplayed(t *testing.T) { //nolint:paralleltest // the engine's logger is global to the process
	g := newGroup(t, host.Config{})
	n1, n2, n3 := g.three()
	g.put([]*host.Host{n1, n2, n3}, "key", "kept")
	require.NoError(t, n3.Current(g.ctx(), dataShard))
	for _, id := range []string{"01", "02", "03"} {
		g.stop(id)
	}

	h, _ := g.surviveWithLog("03", slog.NewTextHandler(slowReplay{}, &slog.HandlerOptions{Level: slog.LevelDebug}))
	require.NoError(t, h.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: 3}))
	found, err := h.Inspect(g.ctx(), dataShard)
	require.NoError(t, err)
	require.True(t, found.Votes)
	require.Equal(t, []string{nodeID("01"), nodeID("02")}, found.Others)
}
