package chaos

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// needsOutage reports whether a release is older than 0.5.0, which introduced `node ok-to-stop`. Upgraded nodes serve no clients until
// all nodes of such a release are upgraded.
func needsOutage(t *testing.T, program string) bool {
	t.Helper()
	home := process.NewHome(t)
	home.Program = program
	return !strings.Contains(home.Run(t, "node", "--help").Stdout, "ok-to-stop")
}

func skipIfItNeedsOutage(t *testing.T, program string) {
	t.Helper()
	if needsOutage(t, program) {
		t.Skip("an upgrade from this release cannot be held")
	}
}

// requireWaiting checks an upgraded node that waits for the other nodes. It rejects clients, but does not block a rollout.
func requireWaiting(t *testing.T, c *process.Cluster, node int) {
	t.Helper()
	client, err := flotilla.New(flotilla.Config{URL: c.APIURLs(node)[0], APIKey: c.Info.APIKey, AttemptsMax: 1})
	require.NoError(t, err)
	defer client.Close()
	_, err = client.Namespace(c.Info.Namespace).KV.Get(t.Context(), "a", nil)
	var rejected *flotilla.Error
	require.ErrorAs(t, err, &rejected)
	require.Equal(t, connect.CodeUnavailable, rejected.Code)
	require.ErrorContains(t, err, "waiting for feature level 12")

	_, err = c.Client(t, node).Namespace(c.Info.Namespace).KV.Put(t.Context(), "a", nil, nil)
	require.NoError(t, err, "a client that knows all nodes uses an older one")

	require.Eventually(t, func() bool {
		probe, err := http.Get(c.OpsURL(node) + "/readyz?exclude=disk&exclude=quorum")
		return err == nil && probe.Body.Close() == nil && probe.StatusCode == http.StatusOK
	}, replicatedMax, 100*time.Millisecond, "the probe of the Helm chart fails")
	require.Contains(t, c.Nodes[node].Home.Run(t, "status", "--ops-url", c.OpsURL(node)).Stdout, "upgraded nodes serve clients only from level 12")
}

// TestUpgradeOfAllNodesAtOnce stops all nodes of a release under load, and starts them with this version. If the release is older than
// 0.5.0, a first attempt with a hold fails, and leaves a cluster that the release can run.
func TestUpgradeOfAllNodesAtOnce(t *testing.T) {
	t.Parallel()
	before := releasedProgram(t)
	c := process.StartCluster(t, process.ClusterConfig{Nodes: 3, Flags: []string{"--data-shards", "1"}, Program: before})
	c.WaitReplicated(t, 0, 3, replicatedMax)
	u := &heldUpgrade{kvs: clusterKVs(t, c, 4), ledger: newLedger(), seed: process.Seed(t)}
	if needsOutage(t, before) {
		u.whileWriting(t, func() {
			stopReleased(t, c.Nodes[0])
			u.start(t, c.Nodes[0], "", "--hold-upgrade")
			require.Eventually(t, c.Nodes[0].HasEnded, replicatedMax, 20*time.Millisecond)
			require.Contains(t, c.Nodes[0].Output(), "remove that setting")
			u.start(t, c.Nodes[0], before)
			c.Nodes[0].WaitReady(t)
		})
	}
	u.whileWriting(t, func() {
		for _, node := range c.Nodes {
			node.Kill(t)
		}
		for _, node := range c.Nodes {
			u.start(t, node, "")
		}
		for _, node := range c.Nodes {
			node.WaitReady(t)
		}
	})
	for i, node := range c.Nodes {
		u.ledger.verify(t, u.kvs[i])
		requireNoDamage(t, node)
	}
	requireIntact(t, c)
}
