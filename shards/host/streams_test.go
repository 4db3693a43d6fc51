package host_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/shards/store/storetest"
)

// shortLogs returns a configuration under which applied entries are compacted immediately, so that a new replica needs a
// snapshot.
func shortLogs() host.Config {
	return host.Config{LogBytesMax: 1, MaintenanceInterval: 10 * time.Millisecond}
}

// crawling returns the configuration of a store that is so slow that it would take minutes to send a snapshot.
func crawling() store.Config { return store.Config{SnapshotBytesPerSecond: 1} }

// lone starts a node that has the only voter of the data shard, and therefore always stays the leader. It then writes until the log has
// been compacted.
func (g *group) lone(values ...string) *host.Host {
	g.t.Helper()
	n1 := g.start("01")
	g.fill(n1, dataShard, values...)
	return n1
}

// fill creates the first replica of a shard, and writes until its log has been compacted.
func (g *group) fill(h *host.Host, id shards.ShardID, values ...string) {
	g.t.Helper()
	ctx := g.ctx()
	require.NoError(g.t, h.StartReplica(shards.ReplicaSpec{Shard: id, Replica: 1, First: true}))
	require.NoError(g.t, h.WaitReady(ctx))
	for i := 0; i < len(values) || h.FirstLogIndex(id) <= 1; i++ {
		value := "value"
		if i < len(values) {
			value = values[i]
		} else {
			<-time.After(time.Millisecond) // the log is compacted on a timer
		}
		_, err := h.Propose(ctx, id, "tenant", putCommand(10, fmt.Sprint(i), value))
		require.NoError(g.t, err)
	}
}

// join adds a replica of a shard on a node, without waiting for it to catch up.
func (g *group) join(leader, joining *host.Host, name string, id shards.ShardID, replica uint64) {
	g.t.Helper()
	require.NoError(g.t, leader.AddNonVoting(g.ctx(), id, replica, nodeID(name)))
	require.NoError(g.t, joining.StartReplica(shards.ReplicaSpec{Shard: id, Replica: replica}))
}

// awaitStreams waits until n snapshots are being sent.
func (g *group) awaitStreams(n int) {
	g.t.Helper()
	require.Eventually(g.t, func() bool { return g.network.SnapshotsOpen() == n }, waitMax, time.Millisecond)
}

// Dropping a replica during a snapshot transfer does not affect the node's other shards.
func TestDroppingAReplicaWhileItSendsASnapshotDoesNotAffectOtherShards(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, shortLogs())
		n1, n2 := g.lone(), g.start("02")
		g.network.Stick(nodeID("02"))
		g.fill(n1, dataShard+1)
		g.join(n1, n2, "02", dataShard, 2)
		g.awaitStreams(1)
		require.NoError(t, n1.DropReplica(g.ctx(), dataShard, 1))
		g.awaitStreams(0)
		_, err := n1.Propose(g.ctx(), dataShard+1, "tenant", putCommand(10, "a", "after"))
		require.NoError(t, err)
	})
}

func TestSnapshotIsResentAfterTheSenderRestarts(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, shortLogs())
		g.stores = map[string]store.Config{"01": crawling()}
		n1, n2 := g.lone(), g.start("02")
		g.join(n1, n2, "02", dataShard, 2)
		g.awaitStreams(1)
		g.stop("01")

		delete(g.stores, "01")
		n1 = g.start("01")
		require.NoError(t, n1.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: 1}))
		require.Equal(t, "value", g.get(n2, "0"))
	})
}

// A node that stops while it restores a snapshot completes the restore after its restart.
func TestInterruptedSnapshotRestoreCompletesAfterARestart(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, shortLogs())
		held, begun, release := storetest.HoldRestores(store.Config{})
		defer release()
		g.stores = map[string]store.Config{"02": held}
		n1, n2 := g.lone(storetest.Noise(1<<20, 1), "small"), g.start("02") // the value is large enough to be read in several pieces
		g.join(n1, n2, "02", dataShard, 2)
		<-begun
		var stopping sync.WaitGroup
		stopping.Go(func() { g.stop("02") })
		require.Eventually(t, n2.ReplicasStop, waitMax, time.Millisecond)
		release()
		stopping.Wait()

		n2 = g.start("02")
		require.NoError(t, n2.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: 2}))
		require.Equal(t, "small", g.get(n2, "1"))
	})
}

// One node needs more snapshots than may be sent to it concurrently, and it stops reading snapshot data. Meanwhile, replicas must still
// start, other nodes must get their snapshots, and all logs must be compacted, including those of the stuck shards.
func TestStalledSnapshotReceiverDoesNotBlockOthers(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		const hanging = 5
		large := make([]string, 16) // together, these values exceed the Raft engine's send buffer
		for i := range large {
			large[i] = storetest.Noise(1<<20, uint64(i))
		}
		g := newGroup(t, shortLogs())
		n1, n2, n3 := g.start("01"), g.start("02"), g.start("03")
		g.network.Stick(nodeID("02"))
		for id := dataShard; id < dataShard+hanging; id++ {
			g.fill(n1, id, large...)
			large = nil // one large shard is enough
			g.join(n1, n2, "02", id, 2)
		}
		require.Eventually(t, func() bool { return g.network.SnapshotsOpen() >= 4 }, waitMax, time.Millisecond)

		for id := dataShard; id < dataShard+hanging; id++ {
			first := n1.FirstLogIndex(id)
			require.Eventually(t, func() bool {
				_, err := n1.Propose(g.ctx(), id, "tenant", putCommand(10, "a", "value"))
				return err == nil && n1.FirstLogIndex(id) > first
			}, waitMax, time.Millisecond)
		}
		started := dataShard + hanging
		g.fill(n1, started)
		for _, id := range []shards.ShardID{dataShard, started} {
			g.join(n1, n3, "03", id, 3)
			require.NoError(t, n3.Current(g.ctx(), id))
		}
		require.Equal(t, 4, g.network.SnapshotsOpen())
	})
}

// An empty node gets all its shards, even if it needs more snapshots than the limit on concurrent transfers.
func TestAllReplicasJoinDespiteTheSnapshotConcurrencyLimit(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		const joining = 6
		g := newGroup(t, shortLogs())
		n1, n2 := g.start("01"), g.start("02")
		for id := dataShard; id < dataShard+joining; id++ {
			g.fill(n1, id)
		}
		for i := range 3 { // write more than one block of the snapshot format
			_, err := n1.Propose(g.ctx(), dataShard, "tenant", putCommand(10, fmt.Sprint(i), storetest.Noise(1<<20, uint64(i))))
			require.NoError(t, err)
		}
		for id := dataShard; id < dataShard+joining; id++ {
			g.join(n1, n2, "02", id, 2)
		}
		for id := dataShard; id < dataShard+joining; id++ {
			require.NoError(t, n2.Current(g.ctx(), id))
		}
	})
}

// The leader keeps the entries that follow a snapshot, so its receiver needs no second snapshot despite heavy writes.
func TestLogIsKeptForAReplicaThatRestoresASnapshot(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{LogBytesMax: 1 << 20, MaintenanceInterval: 10 * time.Millisecond})
		held, begun, release := storetest.HoldRestores(store.Config{})
		defer release()
		g.stores = map[string]store.Config{"02": held}
		outgrown := slices.Repeat([]string{"value"}, 200) // more entries than a compaction normally keeps
		outgrown = append(outgrown, storetest.Noise(1<<20, 1))
		n1, n2 := g.lone(outgrown...), g.start("02")
		g.join(n1, n2, "02", dataShard, 2)
		<-begun
		sent := n1.LogBoundedAt(dataShard)
		for _, value := range outgrown {
			g.put([]*host.Host{n1}, "a", value)
		}
		require.Eventually(t, func() bool { return n1.LogBoundedAt(dataShard) > sent+200 }, waitMax, time.Millisecond)
		release()
		require.NoError(t, n2.Current(g.ctx(), dataShard))
		require.Equal(t, 1, g.network.SnapshotsMade())
	})
}

func TestLeadershipIsNotHandedToAReplicaThatRestoresASnapshot(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, shortLogs())
		held, begun, release := storetest.HoldRestores(store.Config{})
		defer release()
		g.stores = map[string]store.Config{"03": held}
		n1, _, n3 := g.three()
		g.network.Cut(nodeID("03"), true)
		g.put([]*host.Host{n1}, "a", "missed")
		for missed := n1.Replicas()[0].Applied; n1.FirstLogIndex(dataShard) <= missed+1; {
			g.put([]*host.Host{n1}, "a", "missed")
			<-time.After(time.Millisecond) // the log is compacted on a timer
		}
		g.network.Cut(nodeID("03"), false)
		<-begun
		require.ErrorIs(t, n1.TransferLeader(g.ctx(), dataShard, 3), shards.ErrSuccessorNotReady)
		release()
		require.NoError(t, n3.Current(g.ctx(), dataShard))
		require.NoError(t, n1.TransferLeader(g.ctx(), dataShard, 3))
	})
}
