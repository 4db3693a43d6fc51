package chaos

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/ops/clients/verify"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	// schedulesVariable names the environment variable that selects which randomized disk fault runs to execute. See runSchedules.
	schedulesVariable = "FLOTILLA_DISK_SCHEDULES"
	// fixedSeeds are the default seeds. None of them selects a five-node cluster, which would take too long.
	fixedSeeds = "68,17,274"
	// faultsPerSchedule is the number of random faults in one run. TestDiskFaults adds a final power loss on all nodes.
	faultsPerSchedule = 4
)

// TestDiskFaults runs clusters on simulated disks under load, and checks the results with the models in the verify package. A seed
// selects the cluster's size and its faults (disk_faults_test.go). Goroutine scheduling varies, so a seed may need several runs to fail
// again.
func TestDiskFaults(t *testing.T) {
	t.Parallel()
	runSchedules(t, cmp.Or(os.Getenv(schedulesVariable), fixedSeeds), runDiskSchedule)
}

// runSchedules runs the selected fault schedules. A schedule is a random sequence of faults that a seed determines. The selection is a
// comma-separated list of seeds, a number of random seeds such as 100x, or a duration for which to keep running.
func runSchedules(t *testing.T, chosen string, run func(t *testing.T, seed uint64) (passed bool)) {
	t.Helper()
	if fakeclock.Active() {
		chosen = strings.Split(fakeclock.TestName(), "/")[1]
	}
	budget, _ := time.ParseDuration(chosen)
	var least uint64
	if number, ok := strings.CutSuffix(chosen, "x"); ok {
		least = parseSeeds(t, number)[0]
	} else if budget == 0 {
		for _, seed := range parseSeeds(t, chosen) {
			run(t, seed)
		}
		return
	}
	var workers sync.WaitGroup
	var next, count, failed atomic.Uint64
	first, began := process.Seed(t)%1e9, time.Now()
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			for n := next.Add(1); n <= least || time.Since(began) < budget; n = next.Add(1) {
				if count.Add(1); !run(t, first+n) {
					failed.Add(1)
				}
			}
		})
	}
	workers.Wait()
	t.Logf("%d fault schedules ran in %s, and %d failed", count.Load(), time.Since(began).Round(time.Second), failed.Load())
}

func parseSeeds(t *testing.T, list string) (seeds []uint64) {
	t.Helper()
	for text := range strings.SplitSeq(list, ",") {
		seed, err := strconv.ParseUint(text, 10, 64)
		require.NoError(t, err, "invalid schedules %q", list)
		seeds = append(seeds, seed)
	}
	return seeds
}

func TestFixedSeedsCoverEveryDiskFault(t *testing.T) {
	covered := make(map[string]bool)
	for _, seed := range parseSeeds(t, fixedSeeds) {
		for _, fault := range chooseDiskFaults(seed) {
			covered[fault.name] = true
		}
	}
	for seed := range uint64(100) {
		for _, fault := range chooseDiskFaults(seed) {
			require.Contains(t, covered, fault.name)
		}
	}
}

// runDiskSchedule injects the sequence of disk faults that a seed selects. It waits until the run has ended, and reports whether it
// passed.
func runDiskSchedule(t *testing.T, seed uint64) bool {
	t.Helper()
	nodes := clusterSize(seed)
	return t.Run(fmt.Sprint(seed), func(t *testing.T) {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				if !fakeclock.Active() {
					t.Skip("real processes have no simulated disks")
				}
				t.Logf("to run it again: %s=%d go test -count 1 -run TestDiskFaults ./tests/chaos", schedulesVariable, seed)
				c := startFaultyCluster(t, nodes, 1, nil, seed)
				parts := startModels(t.Context(), prepareModels(t, c.Cluster, nil, seed, "keys", "watches", "leases", "locks", "queues"), nodes)
				for _, fault := range chooseDiskFaults(seed) {
					c.strike(fault)
					for _, part := range parts {
						part.Advance()
					}
				}
				requireModelsPass(t, parts)
				c.requireBulkValues()
				c.requireIntact()
			})
		})
	})
}

// stageOf is a function that returns the settings for running a workload of package verify in a namespace, at the given rate.
type stageOf func(namespace string, rate float64) verify.Stage

// prepareModels creates the namespaces and the client for the workloads of the verify package. If transport is nil, the client uses the
// SDK's default transport.
func prepareModels(t *testing.T, c *process.Cluster, transport connect.HTTPClient, seed uint64, namespaces ...string) stageOf {
	t.Helper()
	target, err := verify.Connect(flotilla.Config{URLs: c.APIURLs(0), APIKey: c.Info.APIKey, AttemptsMax: 1000, DialContext: process.Dial, HTTPClient: transport})
	require.NoError(t, err)
	t.Cleanup(target.Close)
	require.NoError(t, c.Client(t, 0).CreateNamespaces(t.Context(), namespaces...))
	return func(namespace string, rate float64) verify.Stage {
		return verify.Stage{Target: target, Namespace: namespace, Seed: seed, Rate: rate}
	}
}

func startModels(ctx context.Context, stage stageOf, nodes int) []*verify.Part {
	return []*verify.Part{
		verify.StartKeys(ctx, stage("keys", 30)).Part,
		verify.StartWatches(ctx, stage("watches", 10), 8<<10),
		verify.StartLeases(ctx, stage("leases", 3)),
		verify.StartContention(ctx, stage("locks", 5), "locks", 1+2/nodes, verify.Exclusive).Part,
		verify.StartQueue(ctx, stage("queues", 10)),
	}
}

func requireModelsPass(t *testing.T, parts []*verify.Part) {
	t.Helper()
	findings := make([]verify.Finding, len(parts))
	var finishing sync.WaitGroup
	for i, part := range parts {
		finishing.Go(func() {
			for began := time.Now(); !part.Enough() && time.Since(began) < healMax; {
				<-time.After(pollEvery)
			}
			findings[i] = part.Finish(t.Context(), verify.Bounds{Patience: healMax, CheckTime: time.Minute})
		})
	}
	finishing.Wait()
	for _, f := range findings {
		if t.Logf("%s: %s", f.Name, f.Summary); f.Verdict != verify.Passed {
			t.Errorf("%s: %s: %s", f.Name, f.Verdict, strings.Join(f.Seen, "\n"))
		}
	}
}
