package hostile

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	nodeMemoryBytes = 1 << 30
	nodeDiskBytes   = 2 << 30
)

func TestMain(m *testing.M) {
	url := os.Getenv(urlVariable)
	if url == "" {
		os.Exit(process.Main(m))
	}
	if err := runNeighbor(context.Background(), url, os.Getenv(keyVariable)); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func nodeFlags() []string { return []string{"--data-shards", "1", "--push-allow", "127.0.0.1"} }

func TestHostileTenantCannotHurtItsNeighbor(t *testing.T) {
	seeds, _ := strconv.ParseUint(os.Getenv("FLOTILLA_HOSTILE_SEEDS"), 10, 64)
	if seeds == 0 {
		t.Skip("run with make test-hostile")
	}
	duration, err := time.ParseDuration(cmp.Or(os.Getenv("FLOTILLA_HOSTILE_TIME"), "10s"))
	require.NoError(t, err)
	first := process.Seed(t)
	for seed := first; seed < first+seeds; seed++ {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { play(t, seed, duration) })
	}
}

func play(t *testing.T, seed uint64, duration time.Duration) {
	t.Helper()
	plan, backups := []string{tenancy.PlanFree, tenancy.PlanStandard}[seed%2], seed/2%2 == 1
	t.Logf("%s plan, backups: %t", plan, backups)
	cluster := process.Confined(t, nodeMemoryBytes, nodeDiskBytes, nodeFlags()...)
	hostile := newTenant(t, cluster, plan)
	checkNeighbor := startNeighbor(t, cluster.Info.APIURL, createTenant(t, cluster, "quiet", plan))

	ctx, stop := context.WithTimeout(t.Context(), duration)
	var playing sync.WaitGroup
	defer playing.Wait()
	defer stop()
	random := rand.New(rand.NewPCG(seed, 0))
	for range 1 + random.IntN(4) {
		tactic := drawTactic(random, hostile)
		t.Log(tactic)
		playing.Go(func() { tactic.play(ctx) })
	}
	// The first backup starts once there is data. A backup in progress is finished, so that each counts.
	for backups && sleep(ctx, duration/4) {
		location := filepath.Join(t.TempDir(), "backups")
		result := cluster.Operate(t, 0, "backup", "create", "--all", location)
		require.Zero(t, result.Code, "the backup failed: %s", result.Stderr)
		require.NoError(t, os.RemoveAll(location))
	}
	playing.Wait()

	require.False(t, cluster.Nodes[0].HasEnded(), "the node has exited")
	t.Logf("the node used up to %d MiB; the hostile tenant's calls: %s", cluster.Nodes[0].PeakMemory(t)>>20, hostile.summary())
	checkNeighbor()
	require.NotEmpty(t, hostile.accepted, "the hostile tenant did nothing")
}

// TestScriptsCoverTheOperationTable ensures that the hostile tenant's requests reach the code behind the validation.
func TestScriptsCoverTheOperationTable(t *testing.T) {
	hostile := newTenant(t, process.NewCluster(t, 1, nodeFlags()...), tenancy.PlanUnlimited)
	for i, s := range scripts {
		mild := &tactic{tenant: hostile, script: s, seed: uint64(i), keyBytes: 16, valueBytes: 10, count: 4, namespaces: 1, delay: time.Minute}
		p := mild.newPlayer(0, newConnection(0))
		for _, next := range s.steps {
			request := next(p)
			if err := p.send(t.Context(), request); err != nil {
				t.Errorf("%s: %T: %v", s.name, request, err)
			}
		}
	}
	ops := machine.Requests()
	for _, p := range machine.Procedures() {
		ops = append(ops, p.Ops...)
	}
	var missing []string
	for _, op := range ops {
		// Tenants cannot send the other operations, except for watches, which observers_test.go creates.
		name := op.Request().ProtoReflect().Descriptor().FullName()
		if _, public := methods()[name]; public && hostile.accepted[name] == 0 {
			missing = append(missing, string(name))
		}
	}
	slices.Sort(missing)
	require.Empty(t, missing, "add these requests to scripts_test.go")
}

// createTenant returns the new tenant's API key.
func createTenant(t *testing.T, cluster *process.Cluster, name, plan string) string {
	t.Helper()
	result := cluster.Operate(t, 0, "tenant", "create", name, "--plan", plan)
	require.Zero(t, result.Code, result.Stderr)
	return regexp.MustCompile(`flk_\w+`).FindString(result.Stdout)
}

// sleep paces a load. It returns false once the context has ended.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err() == nil
}
