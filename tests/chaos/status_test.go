package chaos

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	diagnosisMax      = 15 * time.Second
	statusResponseMax = 5 * time.Second
)

// A statusCase is a fault, and the problem that `flotilla status` must report for it.
type statusCase struct {
	// row identifies a row in the manual's table of outages, by the text of its first cell.
	row     string
	name    string
	inject  func(*statusCluster)
	regions bool
	// want is the expected problem, written as its severity, kind and nodes. A prefix of that text also matches.
	want string
}

const (
	silentNodeRow = "A node freezes or is cut off, or its disk hangs"
	linkRow       = "One link or port fails"
)

var statusCases = []statusCase{
	{row: "A node crashes, or exits after a disk error", name: "crash", want: "degraded node_unreachable [n1]", inject: func(c *statusCluster) {
		c.Nodes[0].Kill(c.t)
	}},
	{row: silentNodeRow, name: "cut off", want: "degraded node_unreachable [n1]", inject: func(c *statusCluster) { c.isolate(0) }},
	{row: silentNodeRow, name: "hung disk", want: "degraded disk_hung [n1]", inject: func(c *statusCluster) { c.delaySyncs(20*time.Second, 0) }},
	{
		row: "One of [three regions](../operate/regions.md) fails or is cut off", name: "region", regions: true,
		want: "degraded region_unreachable [n1]", inject: func(c *statusCluster) { c.isolate(0) },
	},
	{row: linkRow, name: "link", want: "degraded link_broken [n1 n2]", inject: func(c *statusCluster) {
		c.network.SetBetween(0, 1, faultnet.Condition{Cut: true})
	}},
	{row: linkRow, name: "port", want: "degraded link_broken [n2 n3]", inject: func(c *statusCluster) {
		c.network.SetPort(1, c.RaftAddress(2), faultnet.Condition{Cut: true})
	}},
	{row: "Disks are slow, up to 400 ms per sync", name: "slow disks", want: "degraded disk_slow [n1 n2 n3]", inject: func(c *statusCluster) {
		c.delaySyncs(syncDelayMax, 0, 1, 2)
	}},
	{row: "One node's disk is slower than that", name: "one slow disk", want: "degraded disk_slow [n2]", inject: func(c *statusCluster) {
		c.delaySyncs(time.Second, 1)
	}},
	{row: "A shard loses its majority", name: "data shard", want: "critical no_quorum [n", inject: func(c *statusCluster) {
		operate(c.t, c.Cluster, 0, "placement", "replicas", fmt.Sprint(tenantShard), "1") // so that the system shard keeps its quorum
		require.True(c.t, poll(time.Minute, func() bool { return len(c.Status(0).ReplicasOf(tenantShard)) == 1 }))
		c.Nodes[c.WaitLeader(c.t, tenantShard, outageMax)].Kill(c.t)
	}},
	{row: "The system shard loses its majority", name: "system shard", want: "critical no_quorum [n1 n2]", inject: func(c *statusCluster) {
		c.Nodes[0].Kill(c.t)
		c.Nodes[1].Kill(c.t)
	}},
	{row: "Any number of nodes lose power", name: "power", want: "critical cluster_unreachable []", inject: func(c *statusCluster) {
		process.PowerOff(c.t, c.Nodes...)
	}},
	{row: "A node's clock is wrong", name: "clock", want: "warning clock_skew [n1]", inject: func(c *statusCluster) {
		inprocess.StepClock(c.Nodes[0], 8*time.Hour)
	}},
	{row: "A server bug prevents a write from being applied", name: "halt", want: "critical shard_halted [n", inject: func(c *statusCluster) {
		plantBug(c.t, func() error { panic("planted") }, c.Nodes...)
		callKV(c.t, c.Cluster, 0, "Put")
	}},
	{row: "Files are damaged on a minority of voters", name: "damaged minority", want: "degraded files_damaged [n2]", inject: func(c *statusCluster) {
		c.damageStores(1)
	}},
	{
		row: "Files are damaged on a majority, or on a single node", name: "damaged majority",
		want: "critical files_damaged [n2 n3]", inject: func(c *statusCluster) { c.damageStores(1, 2) },
	},
}

func TestEveryDocumentedFaultHasAStatusTestCase(t *testing.T) {
	page, err := os.ReadFile("../../docs/start/guarantees.md")
	require.NoError(t, err)
	_, table, _ := strings.Cut(string(page), "| Fault |")
	table, _, _ = strings.Cut(strings.TrimSpace(table), "\n\n")
	var documented, tested []string
	for _, line := range strings.Split(table, "\n")[2:] {
		documented = append(documented, strings.TrimSpace(strings.Split(line, "|")[1]))
	}
	for _, test := range statusCases {
		tested = append(tested, test.row)
	}
	require.ElementsMatch(t, documented, slices.Compact(tested))
}

func TestStatusReportsTheCauseOfEachFault(t *testing.T) {
	for _, test := range statusCases {
		t.Run(test.name, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				c := startStatusCluster(t, test.regions)
				c.write(1, 200*time.Millisecond)
				test.inject(c)
				c.awaitProblem(test.want)
			})
		})
	}
}

func TestStatusReportsNoProblemsUnderLoad(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startStatusCluster(t, true)
		c.write(6, 20*time.Millisecond)
		for i := range 30 {
			if i%10 == 0 {
				c.Operate(t, 0, "placement", "transfer-leader", fmt.Sprint(tenantShard), fmt.Sprint("n", i/10+1))
			}
			status := c.status()
			require.Empty(t, status.GetProblems())
			require.EqualValues(t, 1, status.GetToleratedNodeFailures())
		}
	})
}

func TestStatusCommandWorksWithoutAQuorum(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startStatusCluster(t, false)
		revoked := strings.TrimSpace(operate(t, c.Cluster, 0, "operator", "create", "former", "--role", "viewer"))
		operate(t, c.Cluster, 0, "operator", "delete", "former")
		revokedFile := filepath.Join(t.TempDir(), "token")
		require.NoError(t, os.WriteFile(revokedFile, []byte(revoked), 0o600))
		require.NotContains(t, c.run("node", "list").Stderr, "stale")
		c.Nodes[0].Kill(t)
		c.Nodes[1].Kill(t)
		namespace := c.Info.Tenant + "/" + c.Info.Namespace
		require.True(t, poll(diagnosisMax, func() bool { return strings.Contains(c.Operate(t, 2, "status").Stdout, namespace) }))

		for _, result := range []process.Result{c.run("status"), c.run("status", "--operator-token-file", revokedFile)} {
			require.Equal(t, 5, result.Code)
			require.Contains(t, result.Stdout, "no quorum")
			require.NotContains(t, result.Stdout, namespace)
		}
		listed := c.run("node", "list")
		require.Regexp(t, `^NAME .*\nn1 +unreachable .*\nn2 +unreachable .*\nn3 +active .*\n$`, listed.Stdout)
		require.Contains(t, listed.Stderr, "may be stale")
		require.Contains(t, c.run("shard", "list").Stderr, "may be stale")

		c.Nodes[2].Kill(t)
		c.Nodes[2].Launch(t) // with an empty credential cache
		c.awaitProblem("critical no_quorum [n1 n2")
	})
}

func TestOKToStopCommandFailsWhileAnotherRegionIsDown(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startStatusCluster(t, true)
		awaitPage(t, c.Cluster, 1, "/metrics", `flotilla_cluster_region_loss_survivable{region_name="b"} 1`)
		require.Equal(t, 3, c.run("node", "ok-to-stop", "n9").Code)
		require.Zero(t, c.run("node", "ok-to-stop", "n2").Code)

		c.Nodes[0].Stop(t)
		rejected := c.run("node", "ok-to-stop", "n2")
		require.Equal(t, 5, rejected.Code, "the catalog does not list n1 as dead yet")
		require.Contains(t, rejected.Stdout, "voters on n1")
		require.Zero(t, c.Home.Run(t, "node", "ready", "--wait", "15s", "--ops-url", c.OpsURL(1)).Code)
		awaitPage(t, c.Cluster, 1, "/metrics", `flotilla_cluster_region_up{region_name="a"} 0`)
		awaitPage(t, c.Cluster, 1, "/metrics", `flotilla_cluster_region_loss_survivable{region_name="b"} 0`)

		c.Nodes[0].Launch(t)
		require.Zero(t, c.run("node", "ok-to-stop", "n2", "--wait", "1m").Code)
		c.Nodes[1].Kill(t)
		put(t, c.Cluster, 0, "still-served")
	})
}

// A statusCluster has three nodes and one data shard. CLI commands get the URLs of all nodes, starting with n1.
type statusCluster struct {
	*process.Cluster
	t       *testing.T
	network *faultnet.Network
}

func startStatusCluster(t *testing.T, withRegions bool) *statusCluster {
	t.Helper()
	if !fakeclock.Active() {
		t.Skip("the faults and time limits need the fake clock")
	}
	c := &statusCluster{t: t, network: process.NewNetwork(t)}
	c.Cluster = process.StartCluster(t, process.ClusterConfig{Network: c.network, Flags: []string{"--data-shards", "1"}})
	for _, region := range regions {
		if withRegions {
			c.Add(t, "--region", region)
		} else {
			c.Add(t)
		}
	}
	t.Cleanup(c.network.Heal)
	for node := range c.Nodes {
		c.WaitReplicated(t, node, 3, replicatedMax)
	}
	require.Empty(t, c.status().GetProblems())
	return c
}

func (c *statusCluster) run(args ...string) process.Result {
	return c.Home.Run(c.t, append(args, "--ops-url", c.OpsURL(0)+","+c.OpsURL(1)+","+c.OpsURL(2))...)
}

func (c *statusCluster) status() *adminv1.GetStatusResponse {
	began := time.Now()
	result := c.run("status", "-o", "json", "--operator-token-file", filepath.Join(c.Nodes[0].DataDir, "operator.token"))
	require.Less(c.t, time.Since(began), statusResponseMax)
	status := &adminv1.GetStatusResponse{}
	require.NoError(c.t, protojson.Unmarshal([]byte(result.Stdout), status), result.Stderr)
	require.Equal(c.t, map[string]int{"warning": 1, "degraded": 1, "critical": 5}[status.GetVerdict()], result.Code)
	// Ignore problems about free disk space, which depend on the machine that runs the test.
	status.Problems = slices.DeleteFunc(status.GetProblems(), func(p *adminv1.StatusProblem) bool { return p.GetKind() == "disk_low" })
	return status
}

// awaitProblem waits up to diagnosisMax for the given problem to be listed first in the cluster status.
func (c *statusCluster) awaitProblem(want string) {
	began := time.Now()
	var problems []*adminv1.StatusProblem
	poll(diagnosisMax, func() bool {
		problems = c.status().GetProblems()
		return len(problems) > 0 && strings.HasPrefix(fmt.Sprintf("%s %s %v", problems[0].GetSeverity(), problems[0].GetKind(), problems[0].GetNodes()), want)
	})
	require.Less(c.t, time.Since(began), diagnosisMax, "want %q first, got %v", want, problems)
	c.t.Logf("after %s: %s", time.Since(began).Round(100*time.Millisecond), problems[0].GetSummary())
}

// write starts clients that each put a key periodically, until the test ends.
func (c *statusCluster) write(clients int, every time.Duration) {
	for _, kv := range clusterKVs(c.t, c.Cluster, clients) {
		go func(ctx context.Context) {
			for range pacing.Every(ctx, every) {
				_, _ = kv.Put(ctx, "0-load", nil, nil) // errors are expected during the faults
			}
		}(c.t.Context())
	}
}

func (c *statusCluster) isolate(node int) {
	for other := range c.Nodes {
		if other != node {
			c.network.SetBetween(node, other, faultnet.Condition{Cut: true})
		}
	}
}

func (c *statusCluster) delaySyncs(delay time.Duration, nodes ...int) {
	for _, node := range nodes {
		disk := inprocess.DiskOf(c.Nodes[node])
		disk.Inject((&slowLog{delay: delay, pending: make(map[*time.Timer]chan struct{})}).inject)
		c.t.Cleanup(func() {
			disk.Inject(nil)
			<-time.After(delay) // pending syncs must finish before the node stops
		})
	}
}

// damageStores corrupts the stores of the given nodes, and lets a scrub find the damage. The placement controller is paused, because the
// repair could otherwise finish before the test reads the status.
func (c *statusCluster) damageStores(nodes ...int) {
	putStoredValues(c.t, clusterKVs(c.t, c.Cluster, 1)[0])
	require.Empty(c.t, c.status().GetProblems(), "all replicas have the values")
	operate(c.t, c.Cluster, 0, "placement", "snapshot", fmt.Sprint(tenantShard))
	operate(c.t, c.Cluster, 0, "placement", "pause")
	for _, node := range nodes {
		damageValue(c.t, c.Nodes[node], storeFiles, "large")
	}
	require.NotZero(c.t, c.Operate(c.t, 0, "shard", "check").Code)
}
