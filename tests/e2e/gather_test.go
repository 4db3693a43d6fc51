package e2e

import (
	"compress/gzip"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

func recordedCluster(t *testing.T, p *process.Process) string {
	t.Helper()
	identity, _, err := datadir.Recorded(p.DataDir)
	require.NoError(t, err)
	return identity.ClusterID
}

func TestNodesWithTheSameFlagsFormOneCluster(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		token := filepath.Join(t.TempDir(), "token")
		require.NoError(t, os.WriteFile(token, []byte("flo_ada_"+strings.Repeat("a", 52)+"\n"), 0o600))
		// --bootstrap-expect is 2, but --join lists three nodes. Bootstrapping must wait for the third, which might already belong to a
		// cluster.
		c := process.NewAlike(t, 3, "--bootstrap-expect", "2", "--data-shards", "1", "--first-operator-file", token)
		n1, n2, n3 := c.Nodes[0], c.Nodes[1], c.Nodes[2]
		n2.Launch(t)
		n2.WaitOutput(t, "waiting for "+c.PeerAddress(0))
		n1.Launch(t)
		n1.WaitOutput(t, "waiting for "+c.PeerAddress(2))
		require.Empty(t, recordedCluster(t, n1))
		bundled := c.Home.Run(t, "debug", "bundle", "-", "--ops-url", c.OpsURL(0))
		require.Equal(t, 1, bundled.Code, "a node that is starting has no diagnostics yet: %s", bundled.Stderr)
		archive, err := gzip.NewReader(strings.NewReader(bundled.Stdout))
		require.NoError(t, err)
		files, err := io.ReadAll(archive)
		require.NoError(t, err)
		require.Contains(t, string(files), "waiting for "+c.PeerAddress(2))

		n3.Launch(t)
		for _, p := range c.Nodes {
			p.WaitReady(t)
		}
		id := recordedCluster(t, n1)
		require.Equal(t, []string{id, id}, []string{recordedCluster(t, n2), recordedCluster(t, n3)})
		for i := range c.Nodes {
			c.WaitReplicated(t, i, 3, time.Minute)
		}

		// The node that bootstrapped the cluster loses its disk while the others are down.
		for _, p := range c.Nodes {
			p.Kill(t)
		}
		n1.Wipe(t)
		n1.Launch(t)
		n1.WaitOutput(t, "waiting for "+c.PeerAddress(1))
		n2.Launch(t)
		require.Eventually(t, func() bool { return recordedCluster(t, n1) != "" }, time.Minute, 10*time.Millisecond)
		require.Equal(t, id, recordedCluster(t, n1), "the wiped node must adopt the existing cluster ID, even without a quorum")
		n3.Launch(t)
		n1.WaitReady(t)
		listed := c.Home.Run(t, "operator", "list", "--ops-url", c.OpsURL(0), "--operator-token-file", token)
		require.Zero(t, listed.Code, listed.Stderr)
		require.Contains(t, listed.Stdout, "ada")
	})
}

// Nodes with empty disks try to join the last surviving node, which has no quorum. They learn the old cluster ID from it. Once that node
// is recovered, they must discard that ID.
func TestWipedNodesJoinTheNewClusterAfterAQuorumRecovery(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewAlike(t, 3, "--bootstrap-expect", "3", "--data-shards", "1")
		last, lost := c.Nodes[0], c.Nodes[1:]
		for _, p := range c.Nodes {
			p.Launch(t)
		}
		for _, p := range c.Nodes {
			p.WaitReady(t)
		}
		c.WaitReplicated(t, 0, 3, time.Minute)
		require.Zero(t, c.Operate(t, 0, "tenant", "create", "kept").Code)
		old := recordedCluster(t, last)
		for _, p := range lost {
			p.Kill(t)
		}
		for _, p := range lost {
			p.Wipe(t)
			p.Launch(t)
			require.Eventually(t, func() bool { return recordedCluster(t, p) == old }, time.Minute, 10*time.Millisecond)
		}
		for _, p := range c.Nodes {
			p.Kill(t)
		}
		recovered := c.Home.Run(t, "recover", "--data-dir", last.DataDir, "--yes")
		require.Zero(t, recovered.Code, recovered.Stderr)

		for _, p := range lost {
			p.Launch(t)
			p.WaitOutput(t, "waiting for "+c.PeerAddress(0))
		}
		last.Start(t)
		for _, p := range lost {
			p.WaitReady(t)
			require.Equal(t, recordedCluster(t, last), recordedCluster(t, p))
		}
		require.Contains(t, c.Operate(t, 2, "tenant", "list").Stdout, "kept")
	})
}

// The readiness check can be told to ignore a full disk. This is for load balancers that have no other node to use.
func TestReadinessCheckCanIgnoreAFullDisk(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 1, "--data-shards", "1")
		free, err := datadir.FreeBytes(c.Nodes[0].DataDir)
		require.NoError(t, err)
		c.Nodes[0].Stop(t)
		c.Nodes[0].Start(t, "--disk-reserve-bytes", strconv.FormatUint(2*free, 10))
		ask := func(path string) string {
			response, err := http.Get(c.OpsURL(0) + path)
			require.NoError(t, err)
			defer response.Body.Close()
			text, err := io.ReadAll(response.Body)
			require.NoError(t, err)
			return fmt.Sprint(response.StatusCode, " ", strings.TrimSpace(string(text)))
		}
		require.Equal(t, "503 read-only: the disk is nearly full", ask("/readyz"))
		require.Equal(t, "200 ready", ask("/readyz?exclude=disk"))
	})
}

func TestBootstrapResumesAfterACrash(t *testing.T) {
	t.Parallel()
	c := process.NewAlike(t, 1, "--bootstrap-expect", "1", "--data-shards", "1")
	p := c.Nodes[0]
	require.NoError(t, datadir.BeginFounding(p.DataDir))
	dir, err := datadir.Open(p.DataDir, datadir.Options{})
	require.NoError(t, err)
	require.NoError(t, dir.Close())
	p.Start(t)
	require.NoFileExists(t, filepath.Join(p.DataDir, "founding"))

	require.Contains(t, c.Refused(t, "--bootstrap-expect", "3"), "--bootstrap-expect requires --join")
	require.Contains(t, c.Refused(t, "--bootstrap", "--first-operator-file", filepath.Join(p.DataDir, "identity.json")), "does not contain an operator credential")
}
