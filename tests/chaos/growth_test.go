package chaos

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

// bearing is the output of `placement status -o json`: each node's replica and leader counts, and each shard's leader.
type bearing struct {
	Nodes []struct {
		ID       string `json:"id"`
		Name     string `json:"name"`
		Replicas int    `json:"replicas"`
		Leads    int    `json:"leads"`
	} `json:"nodes"`
	Shards []struct {
		Leader string `json:"leader_node_id"`
	} `json:"shards"`
}

// operate runs an operator command on the node with the given index.
func operate(t *testing.T, c *process.Cluster, node int, args ...string) string {
	t.Helper()
	result := c.Operate(t, node, args...)
	require.Zero(t, result.Code, "%v: %s", args, result.Stderr)
	return result.Stdout
}

func bearingAt(t *testing.T, c *process.Cluster, node int) (b bearing) {
	t.Helper()
	require.NoError(t, json.Unmarshal([]byte(operate(t, c, node, "placement", "status", "-o", "json")), &b))
	return b
}

// killActing kills and restarts the leader of the system shard, which makes the placement decisions.
func killActing(t *testing.T, c *process.Cluster, ask int) {
	t.Helper()
	b := bearingAt(t, c, ask)
	for _, n := range b.Nodes {
		if n.ID == b.Shards[0].Leader {
			p := c.Nodes[strings.Index("123456789", n.Name[1:])]
			p.Kill(t)
			p.Start(t)
			t.Logf("killed the placement leader %s", n.Name)
		}
	}
}

// drainAfterRestart drains a node. The drain is rejected for lack of nodes as long as another node that has just restarted is still
// listed as dead.
func drainAfterRestart(t *testing.T, c *process.Cluster, ask int, name string) {
	t.Helper()
	for deadline := time.Now().Add(replicatedMax); ; <-time.After(200 * time.Millisecond) {
		result := c.Operate(t, ask, "placement", "drain", name)
		if result.Code == 0 {
			return
		}
		require.Contains(t, result.Stderr, "could take them")
		require.True(t, time.Now().Before(deadline), result.Stderr)
	}
}

// awaitSettled waits until each named node leads at least one shard, the other nodes have no replicas, and the placement controller has
// no steps left to take.
func awaitSettled(t *testing.T, c *process.Cluster, ask int, names ...string) {
	t.Helper()
	began := time.Now()
	var b bearing
	var left struct {
		Steps []struct {
			Text string `json:"text"`
		} `json:"steps"`
	}
	require.Eventually(t, func() bool {
		b = bearingAt(t, c, ask)
		for _, n := range b.Nodes {
			if used := slices.Contains(names, n.Name); used && n.Leads == 0 || !used && n.Replicas > 0 {
				return false
			}
		}
		left.Steps = nil
		require.NoError(t, json.Unmarshal([]byte(operate(t, c, ask, "placement", "plan", "-o", "json")), &left))
		return len(left.Steps) == 0
	}, 5*time.Minute, 200*time.Millisecond, "placement is not done: %+v of %+v", &left, &b)
	t.Logf("placement is done with %v after %s", names, time.Since(began).Round(time.Second))
}

// TestClusterGrowsAndShrinks grows a cluster from three nodes to six under load, and then shrinks it to the three new nodes. The node
// that runs the placement controller is killed repeatedly. No acknowledged write is lost, and no call fails.
func TestClusterGrowsAndShrinks(t *testing.T) {
	t.Parallel()
	if !process.Slow() {
		t.Skip("six nodes take minutes: run make chaos")
	}
	c := process.NewCluster(t, 3, "--data-shards", "17")
	c.WaitReplicated(t, 0, 3, replicatedMax)
	l := newLedger()
	seed := process.Seed(t)
	w := startWriters(t, clusterKVs(t, c, 8), l, 0, seed)
	p := startPulse(t, clusterKVs(t, c, 4))
	for range 3 {
		c.Add(t)
		killActing(t, c, 3)
	}
	awaitSettled(t, c, 3, "n1", "n2", "n3", "n4", "n5", "n6")
	require.NoError(t, w.finish())
	calls, failed := p.end()
	require.Empty(t, failed)

	// Continue with clients that know the new nodes.
	w = startWriters(t, clusterKVs(t, c, 8), l, 1, seed)
	p = startPulse(t, clusterKVs(t, c, 4))
	for _, name := range []string{"n1", "n2", "n3"} {
		drainAfterRestart(t, c, 3, name)
		killActing(t, c, 3)
	}
	awaitSettled(t, c, 3, "n4", "n5", "n6")
	for _, node := range c.Nodes[:3] {
		node.Stop(t)
	}
	require.NoError(t, w.finish())
	more, failed := p.end()
	require.Empty(t, failed)
	l.verify(t, c.Client(t, 3).Namespace(c.Info.Namespace).KV)
	t.Logf("%d calls, none failed; %s", calls+more, l.outcomes())
}
