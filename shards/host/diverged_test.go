package host_test

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/shards/store/storetest"
)

// beyondHistory is a number of log entries. A replica keeps history hashes for fewer entries than this. Replicas compare those hashes to
// detect divergence.
const beyondHistory = 4200

// leaveThirdBehind commits the key "last" on three nodes, stops the third node, and makes more writes on the first two. If the diverge
// argument is true, it first restores those two nodes from copies that lack the key.
func (g *group) leaveThirdBehind(diverge bool, writes int) (n1, n2 *host.Host) {
	g.t.Helper()
	n1, n2, n3 := g.three()
	g.keepHistory(n1)
	g.put([]*host.Host{n1}, "base", "1")
	require.NoError(g.t, n2.Current(g.ctx(), dataShard))
	var restore []func()
	for _, id := range []string{"01", "02"} {
		g.stop(id)
		restore = append(restore, g.keepDir(id))
	}
	n1, n2 = g.again("01", 1), g.again("02", 2)
	g.put([]*host.Host{n1, n2, n3}, "last", "acknowledged")
	require.NoError(g.t, n3.Current(g.ctx(), dataShard))
	for _, id := range []string{"03", "01", "02"} {
		g.stop(id)
	}
	if diverge {
		for _, back := range restore {
			back()
		}
	}
	n1, n2 = g.again("01", 1), g.again("02", 2)
	for i := range writes {
		g.put([]*host.Host{n1, n2}, "since", fmt.Sprint(i))
	}
	require.NoError(g.t, n1.Current(g.ctx(), dataShard))
	require.NoError(g.t, n2.Current(g.ctx(), dataShard))
	return n1, n2
}

// setAside calls SetAside on the third node, which saves a copy of its replica's state if the replica has diverged. It returns the value of
// the key "last" in that copy. ok is false if the node saves no copy.
func (g *group) setAside(n3 *host.Host) (value string, ok bool) {
	g.t.Helper()
	var state bytes.Buffer
	require.Eventually(g.t, func() bool { // retry, as placement does
		return n3.SetAside(g.ctx(), dataShard, 3, []string{nodeID("01"), nodeID("02")}, func(d host.Diverged) error {
			ok = true
			return d.WriteState(&state)
		}) == nil
	}, waitMax, 10*time.Millisecond)
	if !ok {
		return "", false
	}
	st, err := store.Open(storetest.NewDisk().Config())
	require.NoError(g.t, err)
	defer func() { require.NoError(g.t, st.Close()) }()
	rows := st.Shard(uint64(dataShard))
	require.NoError(g.t, rows.Restore(&state, nil))
	view := rows.NewView()
	defer func() { require.NoError(g.t, view.Close()) }()
	row, _, err := view.Row(machine.TableState, 10, nil)
	require.NoError(g.t, err)
	counters, _, err := machine.DecodeNamespaceState(row)
	require.NoError(g.t, err)
	response, err := mvcc.Get(view.NamespaceAt(10, counters.Revision), &counters, &flotillav1.GetRequest{Key: []byte("last")})
	require.NoError(g.t, err)
	return string(response.GetKv().GetValue()), true
}

func TestReplicaStateIsSavedOnlyIfItHasDiverged(t *testing.T) {
	t.Parallel()
	for _, writes := range []int{0, 20} {
		for _, diverge := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d writes since, diverged %v", writes, diverge), func(t *testing.T) {
				fakeclock.Test(t, func(t *testing.T) {
					g := newGroup(t, host.Config{})
					g.leaveThirdBehind(diverge, writes)
					// Delete the third node's state, as if it had never been flushed, so that its data exists only in the log.
					n3 := g.start("03")
					require.NoError(t, g.members["03"].store.Shard(uint64(dataShard)).Destroy())
					value, ok := g.setAside(n3)
					require.Equal(t, diverge, ok)
					require.Equal(t, diverge, value == "acknowledged")
				})
			})
		}
	}
}

func TestDivergedReplicaIsKeptUntilAnUpToDatePeerResponds(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{})
		g.leaveThirdBehind(true, 1)
		// This leaves the first node without a quorum, so it cannot confirm that it is up to date.
		g.stop("02")
		err := g.start("03").SetAside(g.ctx(), dataShard, 3, []string{nodeID("01"), nodeID("02")}, func(host.Diverged) error { return nil })
		require.ErrorContains(t, err, "no member that is up to date responds")
	})
}

// When the third node restarts, the other two have compacted their logs. They no longer have a history hash for the index of the third
// node's last entry.
func TestSnapshotDoesNotOverwriteADivergedReplica(t *testing.T) {
	t.Parallel()
	for _, diverge := range []bool{false, true} {
		t.Run(fmt.Sprint("diverged ", diverge), func(t *testing.T) {
			fakeclock.Test(t, func(t *testing.T) {
				g := newGroup(t, host.Config{SnapshotEntries: 64})
				n1, n2 := g.leaveThirdBehind(diverge, beyondHistory)
				require.Eventually(t, func() bool { return min(n1.FirstLogIndex(dataShard), n2.FirstLogIndex(dataShard)) > 100 }, waitMax, 10*time.Millisecond)
				n3 := g.again("03", 3)
				if !diverge {
					require.NoError(t, n3.WaitReady(g.ctx()))
					require.Equal(t, fmt.Sprint(beyondHistory-1), g.get(n3, "since"))
					return
				}
				require.Eventually(t, func() bool {
					status, _ := n3.ShardStatus(dataShard)
					return status.Verdict == shards.VerdictOutvoted
				}, waitMax, 10*time.Millisecond)
				value, _ := g.setAside(n3)
				require.Equal(t, "acknowledged", value)

				g.stop("03") // after a restart, the replica has forgotten that it diverged, and must detect that again
				value, _ = g.setAside(g.start("03"))
				require.Equal(t, "acknowledged", value)
			})
		})
	}
}

// split leaves the second node stopped, and the other two with different histories. It returns the leader as soon as there is one,
// which may be before the replicas have compared their histories.
func (g *group) split() (leader *host.Host) {
	g.t.Helper()
	g.stop("02")
	g.stop("01")
	hosts := []*host.Host{g.again("01", 1), g.again("03", 3)}
	require.Eventually(g.t, func() bool {
		i := slices.IndexFunc(hosts, func(h *host.Host) bool { return h.Leads(dataShard) })
		if i >= 0 {
			leader = hosts[i]
		}
		return i >= 0
	}, waitMax, time.Millisecond)
	return leader
}

// writeOnFirstTwo retries a write until the first or the second node accepts it, and returns that node.
func (g *group) writeOnFirstTwo() (leader *host.Host) {
	g.t.Helper()
	require.Eventually(g.t, func() bool {
		return slices.ContainsFunc([]string{"01", "02"}, func(id string) bool {
			leader = g.members[id].host
			_, err := leader.Propose(g.ctx(), dataShard, "tenant", putCommand(10, "probe", "1"))
			return err == nil
		})
	}, waitMax, 10*time.Millisecond)
	return leader
}

// No replica may be added while the replicas' log histories differ. A new replica would copy the leader's history and help it win a
// majority, even if the unreachable replica has the other history.
func TestMembershipDoesNotChangeWhileReplicaHistoriesDiffer(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("it requires the fake clock")
		}
		g := newGroup(t, host.Config{})
		g.leaveThirdBehind(true, 60)
		require.NoError(t, g.writeOnFirstTwo().AddNonVoting(g.ctx(), dataShard, 4, nodeID("04")))
		leader := g.split()
		require.ErrorAs(t, leader.AddNonVoting(g.ctx(), dataShard, 5, nodeID("05")), new(*shards.DifferError))
		require.ErrorAs(t, leader.Promote(g.ctx(), dataShard, 4, nodeID("04")), new(*shards.DifferError))
		require.ErrorAs(t, leader.RemoveReplica(g.ctx(), dataShard, 2), new(*shards.DifferError))

		g.again("02", 2) // its vote ends the split
		leader = g.writeOnFirstTwo()
		require.NoError(t, leader.RemoveReplica(g.ctx(), dataShard, 3))
		require.Equal(t, "59", g.get(leader, "since"))
	})
}

// Lease renewals are rejected while the replicas disagree about their log history. That period must therefore count as an outage, during
// which leases do not expire.
func TestLeasesDoNotExpireWhileReplicaHistoriesDiffer(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("it requires the fake clock")
		}
		g := newGroup(t, host.Config{})
		g.leaveThirdBehind(true, 60)
		(&node{t: t, host: g.writeOnFirstTwo()}).grant(10, 7, 30)
		g.split()
		<-time.After(time.Minute)

		g.again("02", 2)
		remaining, _ := (&node{t: t, host: g.writeOnFirstTwo()}).remaining(10, 7)
		require.Greater(t, remaining, 15*time.Second)
	})
}

func TestLogIsCompactedAfterRepeatedReplicaReplacements(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{})
		n1, n2, _ := g.three()
		g.put([]*host.Host{n1, n2}, "key", "value")
		for replica := uint64(4); replica <= 5; replica++ {
			require.EqualValues(t, 1, n1.FirstLogIndex(dataShard))
			require.NoError(t, n1.AddNonVoting(g.ctx(), dataShard, replica, nodeID("04")))
			require.NoError(t, n1.RemoveReplica(g.ctx(), dataShard, replica))
		}
		require.Eventually(t, func() bool { return n1.FirstLogIndex(dataShard) > 1 }, waitMax, 10*time.Millisecond)
		n4 := g.start("04")
		g.add(n1, n4, "04", 6)
		require.Equal(t, "value", g.get(n4, "key"))
	})
}
