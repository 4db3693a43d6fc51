package soak

import (
	"context"
	"errors"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// victim is the index of the node that the test kills and whose disk it fills. The other nodes are not restarted after the initial
// rolling upgrade.
const nodes, victim = 3, 2

func nodeName(node int) string { return "n" + strconv.Itoa(node+1) }

func hostOf(url string) string { return strings.TrimPrefix(url, "https://") }

// A run holds the state of one soak test: a cluster and its load.
type run struct {
	*process.Cluster
	certs   string
	mounted bool // the victim has a disk of its own
	load    *load
	admin   *flotilla.Client
	began   time.Time
	// endedFull counts how often the victim node exited because its disk was full.
	endedFull int
}

func TestClusterResourceUseStaysFlat(t *testing.T) {
	t.Parallel()
	length := soakLength(t)
	r := startRun(t)
	endSampling := r.startSampling(t, min(max(length/90, time.Second), 10*time.Second))

	r.load.awaitWrites(t, 0, 1, 2)
	<-time.After(length/15 - time.Since(r.began))
	r.upgrade(t)
	faults := r.injectFaults(t, length)

	samples, warm := endSampling(), length >= warmRun
	require.GreaterOrEqual(t, len(samples), parts)
	var report strings.Builder
	verdict := errors.Join(judgeGauges(&report, samples, warm), judgeLoad(&report, samples, warm))
	t.Logf("after %s, with the faults %v (%d full disks ended the node):\n%s", r.elapsed(), faults, r.endedFull, &report)
	r.load.finish(t)
	r.verify(t)
	r.requireScrubbed(t)
	require.NoError(t, verdict)
	for _, p := range r.Nodes {
		p.Stop(t)
	}
}

func startRun(t *testing.T) *run {
	t.Helper()
	before := os.Getenv("FLOTILLA_BEFORE")
	require.NotEmpty(t, before, "FLOTILLA_BEFORE must name the program of a former version: `make soak` builds one")
	r := &run{certs: process.Certificates(t, nodes)}
	r.Cluster = process.StartCluster(t, process.ClusterConfig{
		Nodes: victim, Program: before, Faults: true,
		Flags: []string{"--cert-dir", r.certs, "--data-shards", "2", "--disk-reserve-bytes", strconv.Itoa(reserveBytes)},
	})
	dir := filepath.Join(filepath.Dir(r.Nodes[0].DataDir), nodeName(victim))
	r.mounted = mountDisk(t, dir)
	require.Equal(t, dir, r.Add(t).DataDir)
	r.Home.Program = ""
	require.Zero(t, r.Home.Run(t, "--version").Code) // build the current binary now, to keep the upgrade's downtime short
	r.awaitWhole(t, victim)
	r.admin = r.Client(t, 0)
	r.load, r.began = startLoad(t, r.Cluster), time.Now()
	return r
}

func (r *run) elapsed() time.Duration { return time.Since(r.began).Round(time.Second) }

// awaitWhole waits until a node is ready, and is one of three voters of each shard.
func (r *run) awaitWhole(t *testing.T, node int) {
	t.Helper()
	require.Eventually(t, func() bool {
		status := r.Status(node)
		if status == nil || !status.Replicated(nodes) {
			return false
		}
		for _, placed := range status.Placements {
			if !slices.Contains(slices.Collect(maps.Values(status.ReplicasOf(placed.Shard))), status.NodeID) {
				return false
			}
		}
		_, err := ask(t.Context(), r.Cluster, node, "/readyz")
		return err == nil
	}, settled, 250*time.Millisecond, "%s is not a ready voter of each shard", nodeName(node))
}

// upgrade performs a rolling upgrade to the current binary. It then wipes n2 and lets it rejoin, so that one node has only data written by
// the current version.
func (r *run) upgrade(t *testing.T) {
	t.Helper()
	for node, p := range r.Nodes {
		p.Stop(t)
		p.Home = p.Home.With(scrubContinuously)
		p.Home.Program = ""
		p.Start(t)
		r.awaitWhole(t, node)
		r.load.awaitWrites(t, node)
		t.Logf("%s: %s is upgraded", r.elapsed(), nodeName(node))
		if node < victim { // the cluster still has mixed versions, so both versions apply these operations
			r.moveAndRestore(t, node)
		}
	}
	// Before wiping n2, wait until a scrub (a background integrity check) has found that its data matches the other replicas.
	require.Eventually(t, func() bool {
		return metrics(t.Context(), r.Cluster, 1)["flotilla_scrub_last_match_timestamp_seconds"] > 0
	}, settled, 250*time.Millisecond, "the rows of n2 do not match")
	r.requireNoAlarm(t)
	r.Nodes[1].Stop(t)
	r.Nodes[1].Wipe(t)
	r.Nodes[1].Start(t)
	r.awaitWhole(t, 1)
	t.Logf("%s: n2 has joined with an empty directory", r.elapsed())
}

// injectFaults cycles through the faults until the soak test is over, and injects each at least once. It returns the count per fault. A
// long test has two cycles in each fifth of its duration, so that resource usage can be compared between those periods.
func (r *run) injectFaults(t *testing.T, length time.Duration) map[string]int {
	t.Helper()
	faults := []struct {
		name  string
		cause func(t *testing.T, round int)
	}{{"kill", r.kill}, {"full disk", r.fillDisk}, {"slow disk", r.slowDisk}, {"certificate", r.renewCertificate}, {"move and restore", r.moveAndRestore}}
	every := max(length/time.Duration(2*parts*len(faults)), faultEvery)
	counts := map[string]int{}
	for n := 0; n < len(faults) || time.Since(r.began) < length; n++ {
		next := time.After(min(every, length-time.Since(r.began)))
		fault := faults[n%len(faults)]
		t.Logf("%s: %s", r.elapsed(), fault.name)
		fault.cause(t, n/len(faults))
		counts[fault.name]++
		for node := range nodes {
			r.awaitWhole(t, node)
		}
		r.load.awaitWrites(t, 0, 1, 2)
		<-next
		r.requireNoAlarm(t)
	}
	return counts
}

// startSampling measures the nodes until the returned function is called, and prints the progress each minute.
func (r *run) startSampling(t *testing.T, every time.Duration) (end func() []sample) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	artifacts := t.ArtifactDir()
	var samples []sample
	var sampling sync.WaitGroup
	sampling.Go(func() {
		ticker := time.NewTicker(every)
		defer ticker.Stop()
		for printed := time.Duration(0); ; {
			select {
			case <-ctx.Done():
				return
			case <-ticker.C:
			}
			s := sample{successes: r.load.tally()}
			for node := range nodes {
				s.nodes[node] = measure(ctx, r.Cluster, node)
			}
			samples = append(samples, s)
			if minute := r.elapsed().Truncate(time.Minute); minute > printed {
				printed = minute
				t.Logf("%s: %s", r.elapsed(), s)
				if err := saveProfiles(ctx, r.Cluster, artifacts, minute); err != nil {
					t.Logf("the profiles are not saved: %v", err)
				}
			}
		}
	})
	t.Cleanup(sampling.Wait)
	return func() []sample {
		cancel()
		sampling.Wait()
		return samples
	}
}

// verify requires that `flotilla verify` passes against the cluster.
func (r *run) verify(t *testing.T) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, process.Program(t), "verify",
		"--api-url", strings.Join(r.APIURLs(0), ","), "--ca-file", filepath.Join(r.certs, "ca.crt"), "--history-dir", t.ArtifactDir())
	cmd.Dir, cmd.Env = r.Home.Dir, []string{"HOME=" + r.Home.Dir, "FLOTILLA_API_KEY=" + r.Info.APIKey}
	process.EndWithTest(cmd)
	output, err := cmd.CombinedOutput()
	t.Logf("flotilla verify:\n%s", output)
	require.NoError(t, err)
}
