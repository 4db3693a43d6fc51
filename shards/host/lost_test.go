package host_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
)

// A stopped node's disk is restored to an earlier point, while the leader stays the same. The restored replica must neither crash
// the process nor rejoin its group. A new replica takes its place.
func TestReplicaFromAnOlderCopyIsRetired(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{})
		n1, n2, n3 := g.three()
		write := func(from, to int) {
			for i := from; i < to; i++ {
				g.put([]*host.Host{n1}, fmt.Sprint(i), "value")
			}
			require.NoError(t, n3.Current(g.ctx(), dataShard)) // ensures that the third replica has acknowledged these writes
		}
		write(0, 20)
		g.stop("03")
		dir := g.members["03"].dir
		old := filepath.Join(t.TempDir(), "copy")
		require.NoError(t, os.CopyFS(old, os.DirFS(dir)))
		n3 = g.start("03")
		spec := shards.ReplicaSpec{Shard: dataShard, Replica: 3}
		require.NoError(t, n3.StartReplica(spec))
		write(20, 40)
		g.stop("03")
		require.NoError(t, os.RemoveAll(dir))
		require.NoError(t, os.CopyFS(dir, os.DirFS(old)))

		n3 = g.start("03")
		require.NoError(t, n3.StartReplica(spec))
		require.Eventually(t, func() bool { return !n3.HasReplica(dataShard) }, waitMax, 10*time.Millisecond)
		var missing *shards.LogMissingError
		require.ErrorAs(t, n3.StartReplica(spec), &missing)
		require.True(t, missing.Partly)
		require.True(t, g.members["03"].markers.known["distrusted "+g.members["03"].markers.key(dataShard, 3)], "a restart must not bring the replica back")
		g.put([]*host.Host{n1, n2}, "39", "newer")

		require.NoError(t, n1.RemoveReplica(g.ctx(), dataShard, 3))
		require.NoError(t, n3.DropReplica(g.ctx(), dataShard, 3))
		g.add(n1, n3, "03", 4)
		require.Equal(t, "newer", g.get(n3, "39"))
	})
}

// Both followers are restored so quickly that the leader has not stepped down. Without them, there would be no quorum for a replacement.
// They must not elect one of themselves either, because that would lose the newer write.
func TestRestoredMajorityCatchesUpFromTheLeaderThatKeptRunning(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{})
		n1, n2, n3 := g.three()
		followers, replicas := map[string]*host.Host{"02": n2, "03": n3}, map[string]uint64{"02": 2, "03": 3}
		start := func(name string) {
			followers[name] = g.start(name)
			followers[name].RequireLogs(map[shards.ShardID]shards.LogPosition{dataShard: n1.ElectableLogs()[dataShard].Applied})
			require.NoError(t, followers[name].StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: replicas[name]}))
		}
		copies := t.TempDir()
		for name := range replicas {
			g.stop(name)
			require.NoError(t, os.CopyFS(filepath.Join(copies, name), os.DirFS(g.members[name].dir)))
			start(name)
			require.NoError(t, followers[name].Current(g.ctx(), dataShard))
		}
		g.put([]*host.Host{n1}, "key", "newer")
		for _, follower := range followers {
			require.Equal(t, "newer", g.get(follower, "key"))
		}

		for name := range replicas {
			g.stop(name)
			require.NoError(t, os.RemoveAll(g.members[name].dir))
			require.NoError(t, os.CopyFS(g.members[name].dir, os.DirFS(filepath.Join(copies, name))))
		}
		for name := range replicas {
			start(name)
		}
		// RequireLogs only prevents an election before the first heartbeat. From then on, the replicas know what they lack.
		require.Eventually(t, func() bool { leader, _ := n1.Leader(dataShard); return leader == "" }, waitMax, 10*time.Millisecond)
		for _, follower := range followers {
			follower.RequireLogs(nil)
		}
		for _, follower := range followers {
			require.Eventually(t, func() bool { return follower.Current(g.ctx(), dataShard) == nil }, waitMax, 10*time.Millisecond)
			require.Equal(t, "newer", g.get(follower, "key"))
		}
	})
}

// The leader and a restored replica were the only two that had a write. The leader fails after its heartbeat has revealed that. Even if
// the restored replica restarts, it must not form a quorum with the lagging third replica.
func TestRestoredReplicaRemembersMissingEntriesAfterARestart(t *testing.T) {
	for name, failures := range map[string]int32{"the disk works": 0, "the disk is full at first": 2} {
		t.Run(name, func(t *testing.T) { testMissingEntriesAfterARestart(t, failures) })
	}
}

func testMissingEntriesAfterARestart(t *testing.T, failedWrites int32) {
	t.Helper()
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{})
		n1, _, _ := g.three()
		start := func(name string, replica uint64) *host.Host {
			h := g.start(name)
			require.NoError(t, h.StartReplica(shards.ReplicaSpec{Shard: dataShard, Replica: replica}))
			return h
		}
		g.stop("02")
		dir, old := g.members["02"].dir, filepath.Join(t.TempDir(), "copy")
		require.NoError(t, os.CopyFS(old, os.DirFS(dir)))
		require.NoError(t, start("02", 2).Current(g.ctx(), dataShard))
		g.stop("03")
		g.put([]*host.Host{n1}, "key", "newer")

		g.stop("02")
		require.NoError(t, os.RemoveAll(dir))
		require.NoError(t, os.CopyFS(dir, os.DirFS(old)))
		markers := g.members["02"].markers
		markers.failingNotes.Store(failedWrites)
		start("02", 2)
		require.Eventually(t, func() bool { leader, _ := n1.Leader(dataShard); return leader == "" }, waitMax, 10*time.Millisecond)
		g.stop("01")
		require.Eventually(t, func() bool { return markers.MissingEntry(dataShard, 2) > 0 }, waitMax, 10*time.Millisecond)
		g.stop("02")

		n2, n3 := start("02", 2), start("03", 3)
		require.Never(t, func() bool { leader, _ := n3.Leader(dataShard); return leader != "" }, waitMax, 10*time.Millisecond)
		start("01", 1)
		for _, h := range []*host.Host{n2, n3} {
			require.Eventually(t, func() bool { return h.Current(g.ctx(), dataShard) == nil }, waitMax, 10*time.Millisecond)
			require.Equal(t, "newer", g.get(h, "key"))
		}
	})
}
