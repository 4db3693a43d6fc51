package e2e

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestNodeRefusesToStartWithAnotherNodesDataDirectory checks that a node started on another node's data does not replace that node in the
// cluster.
func TestNodeRefusesToStartWithAnotherNodesDataDirectory(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 3, "--data-shards", "1")
		c.WaitReplicated(t, 0, 3, time.Minute)
		c.Nodes[1].Stop(t)
		c.Nodes[2].Stop(t)
		said := c.Refused(t, "--node-name", "n2", "--data-dir", c.Nodes[2].DataDir, "--join", c.PeerAddress(0))
		require.Contains(t, said, "belongs to node n3, and n2 is another node")
		require.Contains(t, said, "--node-name n3")

		c.Nodes[1].Start(t)
		c.Nodes[2].Start(t, "--node-name", "n4")
		require.Eventually(t, func() bool {
			status := c.Status(0)
			return status != nil && status.NodeState("n4") != "" && len(status.Nodes) == 3 && strings.Contains(c.Nodes[2].Output(), "was=n3 is=n4")
		}, time.Minute, 10*time.Millisecond, "a node started with an unused name is renamed, and logs the change")

		etcd := t.TempDir()
		require.NoError(t, os.MkdirAll(filepath.Join(etcd, "member", "snap"), 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(etcd, "member", "snap", "db"), nil, 0o600))
		require.Contains(t, c.Refused(t, "--data-dir", etcd, "--bootstrap"), "contains etcd data")
		require.NoFileExists(t, filepath.Join(etcd, "identity.json"))
	})
}

// TestClockAnHourAheadIsReportedAtStartup checks that clock skew is reported before the node serves requests. After the clock is
// corrected, nodes still find each other at new addresses.
func TestClockAnHourAheadIsReportedAtStartup(t *testing.T) {
	t.Parallel()
	c := process.StartCluster(t, process.ClusterConfig{Nodes: 1, Flags: []string{"--data-shards", "1"}, Faults: true})
	for node := 1; node < 3; node++ {
		c.SetFaults(t, node, process.Faults{ClockStepSeconds: 3600})
		p := c.Add(t)
		require.Eventually(t, func() bool { return strings.Contains(p.Output(), "far apart") }, time.Minute, 10*time.Millisecond) // stdout and stderr can arrive in either order
		require.Regexp(t, `check that both are synchronized by NTP.* node=n1 ahead=-(59m5|1h0m)`, p.Output())
	}
	c.WaitReplicated(t, 0, 3, time.Minute)
	for node, p := range c.Nodes {
		p.Stop(t)
		c.SetFaults(t, node, process.Faults{})
	}
	c.Move(t)
	for _, p := range c.Nodes {
		p.Launch(t)
	}
	for _, p := range c.Nodes {
		p.WaitReady(t)
	}
	c.WaitReplicated(t, 0, 3, time.Minute)
	_, err := c.Client(t, 1).Namespace("default").KV.Put(t.Context(), "still", []byte("here"), nil)
	require.NoError(t, err)
}

// TestUnresolvableHostNamesAreReported checks that an unresolvable name is reported with its flag. The name has an empty label, so no
// DNS query is sent.
func TestUnresolvableHostNamesAreReported(t *testing.T) {
	t.Parallel()
	const nowhere = "n1..example"
	c := process.NewCluster(t, 1, "--data-shards", "1")
	empty := func() string { return filepath.Join(t.TempDir(), "data") }
	require.Contains(t, c.Refused(t, "--data-dir", empty(), "--bootstrap", "--insecure", "--listen-api", nowhere+":0"), "an address of this machine")

	// Do not wait for readiness: peers cannot reach this node, so it may never become ready.
	p := c.Launch(t, "--insecure", "--join", nowhere+":7701", "--advertise-raft", nowhere+":0")
	for _, told := range []string{"flag=--join name=" + nowhere + ` advice="correct it`, "flag=--advertise-raft name=" + nowhere + ` advice="other nodes may not find`} {
		require.Eventually(t, func() bool { return strings.Contains(p.Output(), told) }, time.Minute, 10*time.Millisecond, told)
	}
	require.NotContains(t, p.Output(), "--advertise-peer")
}
