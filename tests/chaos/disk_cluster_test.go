package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/simdisk"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/shards/store/storetest"
	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	// healMax is how long a cluster may take to be fully replicated again.
	healMax   = 2 * time.Minute
	pollEvery = 200 * time.Millisecond
)

// A faultyCluster is a cluster on simulated disks. It restarts nodes as a service manager would, and does nothing else to help them.
type faultyCluster struct {
	*process.Cluster
	t      *testing.T
	random *rand.Rand
	voters int
	space  *flotilla.Namespace
	// bulk is a field that holds the values that writeBulk has written successfully.
	bulk map[string]string
	// damaged is a field that records the nodes whose files were damaged on purpose.
	damaged map[int]bool
}

func startFaultyCluster(t *testing.T, nodes, dataShards int, network *faultnet.Network, seed uint64) *faultyCluster {
	t.Helper()
	c := &faultyCluster{t: t, random: rand.New(rand.NewPCG(seed, 0)), bulk: map[string]string{}, damaged: map[int]bool{}}
	c.voters = map[int]int{1: 1, 2: 1, 3: 3, 5: pick(c.random, 3, 5)}[nodes]
	c.Cluster = process.StartCluster(t, process.ClusterConfig{
		Nodes: nodes, Network: network, Flags: []string{"--data-shards", fmt.Sprint(dataShards), "--replicas", fmt.Sprint(max(3, c.voters))},
	})
	c.space = c.Client(t, 0).Namespace(c.Info.Namespace)
	c.heal()
	c.logf("nodes: %d, voters: %d", nodes, c.voters)
	return c
}

func pick[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func (c *faultyCluster) oneIn(n int) bool { return c.random.IntN(n) == 0 }

func (c *faultyCluster) between(least, most time.Duration) time.Duration {
	return least + time.Duration(c.random.Int64N(int64(most-least)))
}

func (c *faultyCluster) logf(format string, args ...any) {
	c.t.Helper()
	c.t.Logf("%s %s", time.Now().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

func (c *faultyCluster) disk(node int) *simdisk.Disk { return inprocess.DiskOf(c.Nodes[node]) }

// strike lets the load run for a moment, injects a fault, and waits until the cluster has healed.
func (c *faultyCluster) strike(fault diskFault) {
	<-time.After(c.between(100*time.Millisecond, 1500*time.Millisecond))
	c.logf("fault: %s", fault.name)
	fault.inject(c)
	c.heal()
	c.logf("healed")
}

// victims returns all nodes in a random order, often with a leader first.
func (c *faultyCluster) victims() []int {
	order, shard := c.random.Perm(len(c.Nodes)), pick[uint64](c.random, 0, 1, tenantShard, tenantShard)
	if at := slices.Index(order, c.Leader(shard)); at > 0 {
		order[0], order[at] = order[at], order[0]
	}
	return order
}

// poll reports whether a condition becomes true in time.
func poll(within time.Duration, condition func() bool) bool {
	for began := time.Now(); !condition(); <-time.After(pollEvery) {
		if time.Since(began) > within {
			return false
		}
	}
	return true
}

// kill crashes the nodes as kill -9 would, and removes their injected disk faults. The nodes may have exited already.
func (c *faultyCluster) kill(nodes ...int) {
	for _, node := range nodes {
		c.disk(node).Crash()
	}
	for _, node := range nodes {
		c.Nodes[node].Kill(c.t)
		c.disk(node).Inject(nil)
	}
}

func (c *faultyCluster) cutPower(nodes ...int) {
	c.kill(nodes...)
	for _, node := range nodes {
		c.logf("n%d loses power", node+1)
		require.NoError(c.t, c.disk(node).LosePower(rand.New(rand.NewPCG(c.random.Uint64(), 0))))
	}
}

// launch starts a node unless it is running.
func (c *faultyCluster) launch(node int) {
	if c.Nodes[node].HasEnded() {
		c.requireNoFalseAlarm(node)
		c.Nodes[node].Launch(c.t)
	}
}

var (
	damageAlarm     = regexp.MustCompile(`.*level=(WARN|ERROR).*(damaged|lacks entries|has to be replaced).*`)
	divergenceAlarm = regexp.MustCompile(`.*(set aside|another history|diverged from a quorum|rows differ).*`)
)

func (c *faultyCluster) requireNoFalseAlarm(node int) {
	output := c.Nodes[node].Output()
	require.Empty(c.t, divergenceAlarm.FindString(output), "n%d has diverged", node+1)
	if !c.damaged[node] {
		require.Empty(c.t, damageAlarm.FindString(output), "n%d reports damage, but none was injected", node+1)
	}
}

// heal starts each stopped node once, and waits until all are ready and all shards are fully replicated.
func (c *faultyCluster) heal() {
	for node := range c.Nodes {
		c.disk(node).Inject(nil)
		c.launch(node)
	}
	for node := range c.Nodes {
		healthy := poll(healMax, func() bool {
			require.Equal(c.t, -1, slices.IndexFunc(c.Nodes, (*process.Process).HasEnded), "the node with this index has exited")
			return c.isReady(node) && c.isReplicated(node)
		})
		if !healthy {
			for other := range c.Nodes { // a damage or divergence alarm in a node's log would explain the failure better
				c.requireNoFalseAlarm(other)
			}
			c.t.Fatalf("n%d does not heal: %s\n%+v", node+1, opsPage(c.Cluster, node, "/readyz"), c.Status(node))
		}
	}
	require.True(c.t, poll(healMax, func() bool { return c.writeBulk(1, 100) }), "the cluster accepts no writes")
}

func (c *faultyCluster) isReady(node int) bool {
	response, err := http.Get(c.OpsURL(node) + "/readyz")
	if err != nil {
		return false
	}
	defer response.Body.Close()
	return response.StatusCode == http.StatusOK
}

func (c *faultyCluster) isReplicated(node int) bool {
	status := c.Status(node)
	if len(c.Nodes) == 2 { // the second node does not vote
		return status != nil && len(status.Shards) == 2 && c.Progress(node, tenantShard).Applied > 0
	}
	return status != nil && status.Replicated(c.voters)
}

// writeBulk writes values that do not compress, and reports whether all were acknowledged.
func (c *faultyCluster) writeBulk(count, bytes int) bool {
	for range count {
		key := fmt.Sprint("bulk/", time.Now().UnixNano())
		value := storetest.Noise(bytes, uint64(len(c.bulk)))
		ctx, cancel := context.WithTimeout(c.t.Context(), 2*time.Second)
		_, err := c.space.KV.Put(ctx, key, []byte(value), nil)
		if cancel(); err != nil {
			return false
		}
		c.bulk[key] = value
	}
	return true
}

// requireBulkValues reads the values through each node.
func (c *faultyCluster) requireBulkValues() {
	for node := range c.Nodes {
		found := 0
		for kv, err := range clientOf(c.t, c.Cluster, node).Namespace(c.Info.Namespace).KV.Range(c.t.Context(), flotilla.Prefix("bulk/"), nil) {
			require.NoError(c.t, err)
			if c.bulk[kv.Key] == string(kv.Value) {
				found++
			}
		}
		require.Len(c.t, make([]struct{}, found), len(c.bulk), "n%d has lost or changed acknowledged values", node+1)
	}
}

// flush makes the nodes flush their stores and truncate their logs, as they would after more load. A fault may interrupt it.
func (c *faultyCluster) flush() {
	if node := slices.IndexFunc(c.Nodes, func(p *process.Process) bool { return !p.HasEnded() }); node >= 0 {
		c.Operate(c.t, node, "placement", "snapshot", fmt.Sprint(tenantShard))
	}
}

// scrub checks the stored files for corruption now, instead of waiting for the daily check.
func (c *faultyCluster) scrub() process.Result { return c.Operate(c.t, 0, "shard", "check") }

func (c *faultyCluster) requireIntact() {
	result := c.scrub()
	require.Zero(c.t, result.Code, "%s%s", result.Stdout, result.Stderr)
	for node := range c.Nodes {
		c.requireNoFalseAlarm(node)
	}
}
