package chaos

import (
	"context"
	"fmt"
	"math/bits"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/ops/tls/cert"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestPromisesOfTheStatusHold plants faults in a cluster of five nodes. It then kills the nodes that the status says it can do
// without, and requires that writes continue.
func TestPromisesOfTheStatusHold(t *testing.T) {
	const nodes, reserve = 5, 128 << 20
	fill := func(full ...int) func(*statusCluster) {
		return func(c *statusCluster) {
			for _, node := range full {
				inprocess.DiskOf(c.Nodes[node]).FreeBytes.Store(reserve * 7 / 8)
			}
		}
	}
	for _, test := range []struct {
		name      string
		inject    func(*statusCluster)
		problem   string
		tolerated int
	}{
		{"no fault", func(*statusCluster) {}, "", 2},
		{"three full disks", fill(2, 3, 4), "degraded disk_full [n3 n4 n5]", 1},
		{"four full disks", fill(1, 2, 3, 4), "degraded disk_full [n2 n3 n4 n5]", 0},
		{"a dead node", func(c *statusCluster) { c.Nodes[4].Kill(c.t) }, "degraded node_unreachable [n5]", 1},
		{"a broken link", func(c *statusCluster) { c.network.SetBetween(3, 4, faultnet.Condition{Cut: true}) }, "degraded link_broken [n4 n5]", 1},
	} {
		t.Run(test.name, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				if !fakeclock.Active() {
					t.Skip("the faults and time limits need the fake clock")
				}
				c := &statusCluster{t: t, network: process.NewNetwork(t)}
				c.Cluster = process.StartCluster(t, process.ClusterConfig{
					Network: c.network, Flags: []string{"--data-shards", "1", "--replicas", fmt.Sprint(nodes), "--disk-reserve-bytes", fmt.Sprint(reserve)},
				})
				for range nodes {
					c.Add(t)
				}
				t.Cleanup(c.network.Heal)
				c.WaitReplicated(t, 0, nodes, replicatedMax)
				if test.inject(c); test.problem != "" {
					c.awaitProblem(test.problem)
				}
				var status *adminv1.GetStatusResponse
				settle := func() {
					require.True(t, poll(time.Minute, func() bool {
						status = c.status()
						return int(status.GetToleratedNodeFailures()) == test.tolerated && slices.ContainsFunc(status.GetNodes(), (*adminv1.StatusNode).GetOkToStop)
					}), "%v", status)
				}
				settle()

				promised := status
				for set := uint(1); set < 1<<nodes; set++ {
					first, size := promised.GetNodes()[bits.TrailingZeros(set)], bits.OnesCount(set)
					if size == max(test.tolerated, 1) && first.GetReachable() && (test.tolerated > 0 || first.GetOkToStop()) {
						c.requireWritesWithout(set)
						settle()
					}
				}
			})
		})
	}
}

// requireWritesWithout kills a set of nodes, requires that a write succeeds, and starts them again.
func (c *statusCluster) requireWritesWithout(set uint) {
	var killed []*process.Process
	for i, node := range c.Nodes {
		if set>>i&1 == 1 {
			node.Kill(c.t)
			killed = append(killed, node)
		}
	}
	client := c.Client(c.t, bits.TrailingZeros(^set))
	require.True(c.t, poll(30*time.Second, func() bool {
		ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Second)
		defer cancel()
		_, err := client.Namespace(c.Info.Namespace).KV.Put(ctx, "k", nil, nil)
		return err == nil
	}), "without the nodes %05b", set)
	require.NoError(c.t, client.Close())
	for _, node := range killed {
		node.Launch(c.t)
	}
	for _, node := range killed {
		node.WaitReady(c.t)
	}
}

func TestOKToStopRejectsANodeThatWouldNotStartAgain(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		certs, dir := process.Certificates(t, 3), t.TempDir()
		settings, rootKey := filepath.Join(dir, "flotilla.yaml"), filepath.Join(dir, "root.key")
		require.NoError(t, os.WriteFile(settings, []byte("log_level: info\n"), 0o600))
		require.NoError(t, os.WriteFile(rootKey, []byte("MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=\n"), 0o600))
		c := startCluster(t, "--cert-dir", certs)
		c.Home = c.Home.With("FLOTILLA_CA_FILE=" + cert.AuthorityFile(certs))
		c.Nodes[1].Stop(t)
		c.Nodes[1].Start(t, "--config", settings, "--root-key-file", rootKey)
		okToStop := func(flags ...string) process.Result {
			return c.Home.Run(t, append([]string{"node", "ok-to-stop", "n2", "--ops-url", c.OpsURL(0)}, flags...)...)
		}
		require.Zero(t, okToStop("--wait", "1m").Code)

		another, err := os.ReadFile(cert.NodeFiles(certs, "n3").Cert)
		require.NoError(t, err)
		for _, test := range []struct{ file, content, want string }{
			{cert.NodeFiles(certs, "n2").Cert, string(another), "a certificate, key or CA file is invalid"},
			{settings, "no_such_setting: info\n", "its configuration file is invalid"},
			{rootKey, "truncated", "its root key file is invalid"},
		} {
			intact, err := os.ReadFile(test.file)
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(test.file, []byte(test.content), 0o600))
			require.True(t, poll(diagnosisMax, func() bool { return okToStop().Code == 5 }), test.want)
			require.Contains(t, okToStop().Stdout, test.want)
			require.NoError(t, os.WriteFile(test.file, intact, 0o600))
			require.Zero(t, okToStop("--wait", "1m").Code)
		}
	})
}
