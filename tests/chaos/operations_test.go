package chaos

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/pacing"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/ops/clients/verify"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	// operationsVariable names the environment variable that selects which randomized test runs to execute. See runSchedules.
	operationsVariable = "FLOTILLA_OPERATION_SCHEDULES"
	operationsSeeds    = "1,4"
	// operatorCount is the number of administrative operations that can run concurrently.
	operatorCount = 3
)

var (
	// The verification workloads in these namespaces do not read old revisions, so the history may be compacted at any time.
	compactableNamespaces = []string{"leases", "queues", "services"}
	modelNamespaces       = append([]string{"keys", "watches", "locks", "elections"}, compactableNamespaces...)
)

// TestOperationsUnderLoad runs random administrative operations that overlap each other and the injected faults. Meanwhile, the workloads
// of package verify check every primitive, using a tenant on the standard plan. An operation may fail, but it must leave nothing behind.
func TestOperationsUnderLoad(t *testing.T) {
	t.Parallel()
	runSchedules(t, cmp.Or(os.Getenv(operationsVariable), operationsSeeds), runOperationsSchedule)
}

func runOperationsSchedule(t *testing.T, seed uint64) bool {
	t.Helper()
	nodes := operationsClusterSize(seed)
	return t.Run(fmt.Sprint(seed), func(t *testing.T) {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				if !fakeclock.Active() || !faultnet.Supported() {
					t.Skip("it requires simulated disks, and a loopback address for each node")
				}
				t.Logf("to run it again: %s=%d go test -count 1 -run TestOperationsUnderLoad ./tests/chaos", operationsVariable, seed)
				network := process.NewNetwork(t)
				c := startFaultyCluster(t, nodes, 2, network, seed)
				links := c.delayLinks(network)
				operate(t, c.Cluster, 0, "tenant", "set-limits", c.Info.Tenant, "--plan", tenancy.PlanStandard)
				keys := newKeyring(c.Info.APIKey)
				stage := prepareModels(t, c.Cluster, keys, seed, modelNamespaces...)
				parts := append(startModels(t.Context(), stage, nodes), otherModels(t.Context(), stage)...)
				finishSessions := c.startSessions(seed)
				stop := c.startOperators(seed, keys)
				defer stop()
				for _, fault := range chooseOperationFaults(seed, links) {
					<-time.After(c.between(time.Second, 4*time.Second))
					c.strike(fault)
					for _, part := range parts {
						part.Advance()
					}
				}
				<-time.After(5 * time.Second)
				stop()
				require.True(t, poll(healMax, func() bool { return c.Operate(t, 0, "tenant", "set-limits", c.Info.Tenant, "--clear").Code == 0 }))
				<-time.After(3 * time.Second) // until all nodes have stopped throttling
				requireModelsPass(t, parts)
				finishSessions()
				c.requireBulkValues()
				c.requireIntact()
				c.requireNoLeftovers()
			})
		})
	})
}

// otherModels starts the verification workloads that TestDiskFaults does not run.
func otherModels(ctx context.Context, stage stageOf) []*verify.Part {
	return []*verify.Part{
		verify.StartContention(ctx, stage("elections", 4), "elections", 2, verify.Election).Part,
		verify.StartQueueLimits(ctx, stage("queues", 5)),
		verify.StartServices(ctx, stage("services", 4)),
		verify.StartConfig(ctx, stage("services", 3)),
		verify.StartWorkGroups(ctx, stage("elections", 4)),
	}
}

func operationsClusterSize(seed uint64) int { return []int{1, 3, 3, 3}[seed%4] }

// chooseOperationFaults returns two faults, each a crash or a restart. If there are several nodes, two thirds of the seeds replace one
// fault with a network partition.
func chooseOperationFaults(seed uint64, links delayedLinks) []diskFault {
	random := rand.New(rand.NewPCG(seed, 1))
	stops := []diskFault{{"crash", (*faultyCluster).crash}, {"restart", (*faultyCluster).restart}}
	chosen := []diskFault{pick(random, stops...), pick(random, stops...)}
	if operationsClusterSize(seed) > 1 && seed%3 != 0 {
		chosen[random.IntN(len(chosen))] = diskFault{"partition", links.partition}
	}
	return chosen
}

// delayedLinks holds the settings that each link between two nodes has when it is not broken.
type delayedLinks struct {
	network *faultnet.Network
	normal  map[[2]int]faultnet.Condition
}

// delayLinks adds latency to every link between nodes. Without it, a multi-step operation would take no time on the fake clock, and no
// request or fault could fall between its steps.
func (c *faultyCluster) delayLinks(network *faultnet.Network) delayedLinks {
	links := delayedLinks{network, make(map[[2]int]faultnet.Condition)}
	for from := range c.Nodes {
		for to := range from {
			links.normal[[2]int{from, to}] = faultnet.Condition{Delay: time.Duration(pick(c.random, 2, 10, 30)) * time.Millisecond}
		}
	}
	links.restore()
	c.t.Cleanup(network.Heal)
	return links
}

func (l delayedLinks) restore() {
	for link, condition := range l.normal {
		l.network.SetBetween(link[0], link[1], condition)
	}
}

// partition breaks one link, both links of a node, or all three links for a while. Clients and operators still reach every node.
func (l delayedLinks) partition(c *faultyCluster) {
	n := c.victims()
	how := pick(c.random, faultnet.Condition{Cut: true}, faultnet.Condition{Cut: true}, faultnet.Condition{Reset: true})
	directions := pick(c.random, []int{0, 1}, []int{0, 1}, []int{0}, []int{1})
	for _, link := range [][2]int{{n[0], n[1]}, {n[0], n[2]}, {n[1], n[2]}}[:pick(c.random, 1, 2, 2, 2, 3)] {
		for _, from := range directions {
			c.logf("the link from n%d to n%d is %s", link[from]+1, link[1-from]+1, how)
			l.network.Set(link[from], link[1-from], how)
		}
	}
	<-time.After(c.between(time.Second, 12*time.Second))
	l.restore()
}

// crash cuts the power of any number of nodes.
func (c *faultyCluster) crash() {
	c.cutPower(c.victims()[:1+c.random.IntN(len(c.Nodes))]...)
	<-time.After(c.between(0, 3*time.Second))
}

func (c *faultyCluster) restart() { c.Nodes[c.victims()[0]].Stop(c.t) }

// An operator simulates an administrator who runs one random operation after another.
type operator struct {
	c       *faultyCluster
	random  *rand.Rand
	client  *flotilla.Client
	keys    *keyring
	urls    []string
	running *sync.WaitGroup
	// flags holds the CLI flags that connect to this operator's node. backups is this operator's backup location.
	flags   []string
	backups string
}

// startOperators starts the operators. The returned function stops them, and waits for their running operations.
func (c *faultyCluster) startOperators(seed uint64, keys *keyring) (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	for i := range operatorCount {
		node := i % len(c.Nodes)
		o := &operator{
			c: c, running: &running, keys: keys, urls: c.APIURLs(0),
			random: rand.New(rand.NewPCG(seed, uint64(10+i))), client: c.Client(c.t, node), backups: c.t.TempDir(),
			flags: []string{"--ops-url", c.OpsURL(node), "--operator-token-file", filepath.Join(c.Nodes[0].DataDir, "operator.token")},
		}
		running.Go(func() {
			for ; ctx.Err() == nil; o.pause(time.Second) {
				pick(o.random, o.backUp, o.backUp, o.move, o.move, o.abortMove, o.sleep, o.fork, o.compact, o.rotateKey, o.retireKey, o.throttle)()
			}
		})
	}
	return func() {
		cancel()
		running.Wait()
	}
}

func (o *operator) pause(most time.Duration) {
	pacing.Sleep(o.c.t.Context(), time.Duration(o.random.Int64N(int64(most))))
}

func (o *operator) oneOf(namespaces []string) string {
	return o.c.Info.Tenant + "/" + pick(o.random, namespaces...)
}

// run runs a CLI command. The command may fail because of an injected fault or a concurrent operation.
func (o *operator) run(args ...string) {
	const usageError = 2
	result := o.c.Home.Run(o.c.t, append(args, o.flags...)...)
	if result.Code == 0 {
		result = process.Result{}
	}
	if o.c.logf("%v: exit code %d %s", args, result.Code, strings.TrimSpace(result.Stderr)); result.Code == usageError {
		o.c.t.Errorf("invalid command %v", args)
	}
}

func (o *operator) backUp() {
	o.run("backup", "create", o.oneOf(modelNamespaces), o.backups, "--incremental")
}

func (o *operator) move() { o.beginMove(o.oneOf(modelNamespaces)) }

func (o *operator) beginMove(name string) {
	for _, shard := range o.random.Perm(2) { // try both shards, because the namespace is already on one of them
		o.run("placement", "move-namespace", name, fmt.Sprint(tenantShard+shard))
	}
}

func (o *operator) abortMove() {
	name := o.oneOf(modelNamespaces)
	o.beginMove(name)
	o.pause(600 * time.Millisecond)
	o.run("placement", "cancel-move", name)
}

func (o *operator) sleep() { o.run("namespace", "sleep", o.oneOf(compactableNamespaces)) }

func (o *operator) fork() {
	name := fmt.Sprint("fork-", o.random.Uint32())
	o.run("backup", "fork", o.oneOf(modelNamespaces), o.c.Info.Tenant+"/"+name)
	o.run("namespace", "delete", name, "--tenant", o.c.Info.Tenant)
}

func (o *operator) compact() {
	name := pick(o.random, compactableNamespaces...)
	kv := o.client.Namespace(name).KV
	state, err := kv.Txn(o.c.t.Context(), flotilla.Txn{Then: []flotilla.Op{flotilla.OpGet("none")}})
	if err == nil {
		err = kv.Compact(o.c.t.Context(), state.Revision)
	}
	o.c.logf("compact %s: %v", name, err)
}

func (o *operator) throttle() {
	o.run("tenant", "set-limits", o.c.Info.Tenant, "--limit", "requests_per_second=30", "--limit", "requests_burst=30")
	o.pause(3 * time.Second)
	o.run("tenant", "set-limits", o.c.Info.Tenant, "--clear")
}
