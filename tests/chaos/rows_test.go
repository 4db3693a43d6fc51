package chaos

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// plantRow restarts a node with an extra row in its store that no other replica has. File checksums and Raft history hashes stay valid,
// so only a comparison of the replicas' rows can detect it.
func plantRow(t *testing.T, node *process.Process, shard uint64, flags ...string) {
	t.Helper()
	node.Stop(t)
	st, err := store.Open(store.Config{Dir: filepath.Join(node.DataDir, "state"), FS: fakeclock.FS()})
	require.NoError(t, err)
	b := st.Shard(shard).NewBatch()
	require.NoError(t, b.SetRow(machine.TableProcedures, 999_999, []byte("planted"), []byte(node.DataDir)))
	require.NoError(t, b.Commit())
	require.NoError(t, b.Close())
	require.NoError(t, st.Close())
	node.Start(t, flags...)
}

// requireOnlySetAside waits until a node has saved a copy of its diverged replica and replaced that replica. It requires that no other
// node was reported as diverged.
func requireOnlySetAside(t *testing.T, c *process.Cluster, node int) {
	t.Helper()
	hasSaved := func(p *process.Process) bool {
		saved, _ := filepath.Glob(filepath.Join(p.DataDir, "set-aside", "*.replica"))
		return len(saved) > 0
	}
	require.True(t, poll(replicatedMax, func() bool { return hasSaved(c.Nodes[node]) }), "no replica is set aside")
	c.WaitReplicated(t, node, 3, replicatedMax)
	operate(t, c, 0, "shard", "check")
	for i, p := range c.Nodes {
		if i != node {
			require.False(t, hasSaved(p))
			require.NotContains(t, p.Output(), "rows differ")
		}
		requireStoredValues(t, clientOf(t, c, i).Namespace(c.Info.Namespace).KV, nil)
	}
}

// The scheduled scrub finds the row that only the follower has. The follower restarts before the placement controller has replaced its
// replica of the system shard.
func TestFollowerWithDivergedRowsIsReplaced(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startWithStoredValues(t)
		plantRow(t, c.Nodes[1], 1, "--scrub-interval", "1s")
		c.Nodes[1].WaitOutput(t, "so it stops serving")
		c.Nodes[1].Kill(t)
		c.Nodes[1].Start(t)
		requireOnlySetAside(t, c, 1)
	})
}

func TestLeaderWithDivergedRowsIsReplaced(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startWithStoredValues(t)
		plantRow(t, c.Nodes[2], tenantShard)
		// A restarted node serves requests before it has registered again. Until it registers, the placement controller treats it as
		// stopping.
		require.True(t, poll(outageMax, func() bool {
			result := c.Operate(t, 0, "placement", "transfer-leader", fmt.Sprint(tenantShard), "n3", "--wait")
			if result.Code != 0 {
				require.Contains(t, result.Stderr, "n3 cannot lead: it is drained, about to stop")
			}
			return result.Code == 0
		}), "n3 never became able to lead")
		require.Equal(t, 2, c.WaitLeader(t, tenantShard, outageMax))
		p := startPulse(t, clusterKVs(t, c, 1))
		checked := c.Operate(t, 0, "shard", "check")
		require.Equal(t, 1, checked.Code)
		require.Regexp(t, `n3 .* damaged: the rows of shard 2 differ from those of a quorum`, checked.Stdout)
		requireOnlySetAside(t, c, 2)
		_, failed := p.end()
		require.Empty(t, failed)
	})
}

func TestDivergedReplicasAreKeptIfNoMajorityAgrees(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startWithStoredValues(t)
		replicas := c.Status(0).ReplicasOf(tenantShard)
		plantRow(t, c.Nodes[1], tenantShard)
		plantRow(t, c.Nodes[2], tenantShard)
		checked := c.Operate(t, 0, "shard", "check")
		require.Equal(t, 1, checked.Code)
		require.Equal(t, 3, strings.Count(checked.Stdout, "no quorum agrees"), checked.Stdout)
		require.Contains(t, operate(t, c, 0, "placement", "status"), "no quorum agrees")
		c.Nodes[1].Kill(t)
		c.Nodes[1].Start(t)
		for i := range c.Nodes {
			require.Contains(t, opsPage(c, i, "/metrics"), `flotilla_shard_rows_differ{shard="2"} 1`)
			put(t, c, i, "0-later")
			requireStoredValues(t, clientOf(t, c, i).Namespace(c.Info.Namespace).KV, nil)
		}
		require.Equal(t, replicas, c.Status(0).ReplicasOf(tenantShard))
	})
}

// Healthy replicas must never report a mismatch, even an unconfirmed one.
func TestReplicasHaveMatchingRowsUnderLoad(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 3, "--data-shards", "2", "--scrub-interval", "1s")
		c.WaitReplicated(t, 0, 3, replicatedMax)
		s := clusterSite(t, c)
		ns := s.namespaces[0]
		storeBefore(t, ns)
		w := startWriters(t, clusterKVs(t, c, 3), newLedger(), 0, process.Seed(t))
		check := func() {
			operate(t, c, 0, "shard", "check")
			for _, node := range c.Nodes {
				require.NotRegexp(t, `does not match|differ|damaged`, node.Output())
			}
		}
		s.begin(t)
		check()
		s.settled(t)
		last, err := ns.KV.Put(t.Context(), "last", nil, nil)
		require.NoError(t, err)
		require.NoError(t, ns.KV.Compact(t.Context(), last.Revision))
		saved, failed := saveNamespace(t, c, c.Info.Namespace)
		require.Empty(t, failed)
		operate(t, c, 0, "backup", "restore", saved.Path, c.Info.Tenant+"/restored")
		check()
		c.Nodes[2].Kill(t)
		c.Nodes[2].Start(t)
		check()
		require.NoError(t, w.finish())
	})
}
