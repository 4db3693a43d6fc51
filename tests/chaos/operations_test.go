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

	"github.com/flotillakv/flotilla/internal/fakeclock"
	"github.com/flotillakv/flotilla/ops/clock"
	"github.com/flotillakv/flotilla/ops/verify"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	// operationsVariable selects the schedules. See runSchedules.
	operationsVariable = "FLOTILLA_OPERATION_SCHEDULES"
	operationsSeeds    = "1,4"
	// operatorCount is the number of operations that can overlap.
	operatorCount = 3
)

var (
	// The models in these namespaces do not read old revisions, so the history may be compacted at any time.
	compactableNamespaces = []string{"leases", "queues", "services"}
	modelNamespaces       = append([]string{"keys", "watches", "locks", "elections"}, compactableNamespaces...)
)

// TestOperationsUnderLoad runs random administrative operations that overlap each other and the faults, while the models of package
// verify check all primitives of a tenant on the standard plan. An operation may fail, but it must leave nothing behind.
func TestOperationsUnderLoad(t *testing.T) {
	t.Parallel()
	runSchedules(t, cmp.Or(os.Getenv(operationsVariable), operationsSeeds), runOperationsSchedule)
}

var plantedOperationBugs = []plantedBug{
	{"a write overtakes the end of a backup", 1, `left over: |violated: `, [][3]string{
		{"shards/machine/move_stage.go", "return newerEpoch(s) &&", "return !PLANTED && newerEpoch(s) &&"},
		{"catalog/move.go", "c.stopTracking(ctx, m, backup)", "if !PLANTED { c.stopTracking(ctx, m, backup) }"},
		{"catalog/move.go", "if cleanup != nil {", "if cleanup != nil && !PLANTED {"},
		{"shards/machine/move_export.go", "if !req.GetWhole() &&", "if !PLANTED && !req.GetWhole() &&"},
	}},
}

func TestPlantedOperationBugs(t *testing.T) {
	findPlanted(t, plantedOperationBugs, "TestOperationsUnderLoad", operationsVariable)
}

func runOperationsSchedule(t *testing.T, seed uint64) bool {
	t.Helper()
	nodes := []int{1, 3, 3, 3}[seed%4]
	return t.Run(fmt.Sprint(seed), func(t *testing.T) {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				if !fakeclock.Active() || !faultnet.Supported() {
					t.Skip("it requires simulated disks, and a loopback address for each node")
				}
				t.Logf("to run it again: %s=%d go test -count 1 -run TestOperationsUnderLoad ./tests/chaos", operationsVariable, seed)
				network := process.NewNetwork(t)
				c := startFaultyCluster(t, nodes, 2, network, seed)
				c.delayLinks(network)
				operate(t, c.Cluster, 0, "tenant", "set-limits", c.Info.Tenant, "--plan", tenancy.PlanStandard)
				stage := prepareModels(t, c.Cluster, seed, modelNamespaces...)
				parts := append(startModels(t.Context(), stage, nodes), otherModels(t.Context(), stage)...)
				stop := c.startOperators(seed)
				defer stop()
				for range 2 {
					<-time.After(c.between(time.Second, 4*time.Second))
					c.strike(pick(c.random, diskFault{"crash", (*faultyCluster).crash}, diskFault{"restart", (*faultyCluster).restart}))
					for _, part := range parts {
						part.Advance()
					}
				}
				<-time.After(5 * time.Second)
				stop()
				require.True(t, poll(healMax, func() bool { return c.Operate(t, 0, "tenant", "set-limits", c.Info.Tenant, "--clear").Code == 0 }))
				<-time.After(3 * time.Second) // until all nodes have stopped throttling
				requireModelsPass(t, parts)
				c.requireBulkValues()
				c.requireIntact()
				c.requireNoLeftovers()
			})
		})
	})
}

// otherModels starts the models that the schedules of disk faults leave out.
func otherModels(ctx context.Context, stage stageOf) []*verify.Part {
	return []*verify.Part{
		verify.StartContention(ctx, stage("elections", 4), "elections", 2, verify.Election).Part,
		verify.StartQueueLimits(ctx, stage("queues", 5)),
		verify.StartServices(ctx, stage("services", 4)),
		verify.StartConfig(ctx, stage("services", 3)),
		verify.StartWorkGroups(ctx, stage("elections", 4)),
	}
}

// delayLinks makes the steps of an operation take time on the fake clock, so that requests and faults can come between them.
func (c *faultyCluster) delayLinks(network *faultnet.Network) {
	for from := range c.Nodes {
		for to := range from {
			link := faultnet.Condition{Delay: time.Duration(pick(c.random, 2, 10, 30)) * time.Millisecond}
			network.Set(from, to, link)
			network.Set(to, from, link)
		}
	}
	c.t.Cleanup(network.Heal)
}

// crash cuts the power of any number of nodes.
func (c *faultyCluster) crash() {
	c.cutPower(c.victims()[:1+c.random.IntN(len(c.Nodes))]...)
	<-time.After(c.between(0, 3*time.Second))
}

func (c *faultyCluster) restart() { c.Nodes[c.victims()[0]].Stop(c.t) }

// An operator runs one random operation after another.
type operator struct {
	c      *faultyCluster
	random *rand.Rand
	client *flotilla.Client
	// flags connect the CLI to the operator's node, and backups is its backup location.
	flags   []string
	backups string
}

// startOperators returns a function that waits for the running operations, and starts no more.
func (c *faultyCluster) startOperators(seed uint64) (stop func()) {
	ctx, cancel := context.WithCancel(c.t.Context())
	var running sync.WaitGroup
	for i := range operatorCount {
		node := i % len(c.Nodes)
		o := &operator{
			c: c, random: rand.New(rand.NewPCG(seed, uint64(10+i))), client: c.Client(c.t, node), backups: c.t.TempDir(),
			flags: []string{"--ops-url", c.OpsURL(node), "--operator-token-file", filepath.Join(c.Nodes[0].DataDir, "operator.token")},
		}
		running.Go(func() {
			for ; ctx.Err() == nil; o.pause(time.Second) {
				pick(o.random, o.backUp, o.backUp, o.move, o.move, o.abortMove, o.sleep, o.fork, o.compact, o.rotateKey, o.throttle)()
			}
		})
	}
	return func() {
		cancel()
		running.Wait()
	}
}

func (o *operator) pause(most time.Duration) {
	clock.Sleep(o.c.t.Context(), time.Duration(o.random.Int64N(int64(most))))
}

func (o *operator) oneOf(namespaces []string) string {
	return o.c.Info.Tenant + "/" + pick(o.random, namespaces...)
}

// run runs a command, which a fault or another operation may cause to fail.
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
	for _, shard := range o.random.Perm(2) { // the namespace is already on one of them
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

// rotateKey rotates one of the tenant's keys, beginning with the key that the models use. The old key stays valid until the end.
func (o *operator) rotateKey() {
	if keys, err := o.client.APIKeys(o.c.t.Context()); err == nil {
		o.run("key", "rotate", pick(o.random, keys...).ID, "--tenant", o.c.Info.Tenant)
	}
}

func (o *operator) throttle() {
	o.run("tenant", "set-limits", o.c.Info.Tenant, "--limit", "requests_per_second=30", "--limit", "requests_burst=30")
	o.pause(3 * time.Second)
	o.run("tenant", "set-limits", o.c.Info.Tenant, "--clear")
}
