package deployments

import (
	"bytes"
	"cmp"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/integration"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	deployments = 20
	// patience is the timeout of each wait. Only a test that fails takes this long.
	patience = 2 * time.Minute
)

func TestIntegrationJobsSurviveDeploymentsAndARestart(t *testing.T) {
	integration.Test(t)
	for name, command := range map[string][]string{
		"Go":         {os.Args[0]},
		"TypeScript": {"node", bundle(t)},
		"Python":     {cmp.Or(os.Getenv("FLOTILLA_PYTHON"), "/usr/bin/python3"), "-B", "testdata/worker.py"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			deploy(t, command)
		})
	}
}

func deploy(t *testing.T, command []string) {
	t.Helper()
	listen := "--listen-api=" + process.FreeAddress(t)
	node := process.Dev(t, listen)
	created := node.Home.Run(t, "tenant", "create", "shop", "--plan", "standard", "--data-dir", node.DataDir)
	require.Zero(t, created.Code, created.Stderr)
	admin, err := flotilla.New(flotilla.Config{URL: node.Info.APIURL, APIKey: regexp.MustCompile(`flk_[\w-]+`).FindString(created.Stdout), Timeout: patience})
	require.NoError(t, err)
	defer admin.Close()
	_, key, err := admin.CreateAPIKey(t.Context(), flotilla.APIKeySpec{Limits: flotilla.APIKeyLimits{RequestsPerSecond: 20, ConnectionsMax: 5}})
	require.NoError(t, err)
	env := append(os.Environ(), "FLOTILLA_API_URL="+node.Info.APIURL, "FLOTILLA_API_KEY="+key, workerVariable+"=1", "PYTHONPATH=../../sdk/python/src")

	// One failed attempt would dead-letter a job.
	queue := admin.Namespace("default").Queue("jobs")
	require.NoError(t, queue.Set(t.Context(), flotilla.QueueSettings{JobRetention: time.Hour, DeliveriesMax: 1, DeadLetterQueue: "dead"}))
	var sent []*flotilla.SendResult
	send := func(bodies ...string) {
		for _, body := range bodies {
			job, err := queue.Send(t.Context(), []byte(body), nil)
			require.NoError(t, err)
			sent = append(sent, job)
		}
	}
	send("long", "long")
	for deployment := range deployments {
		send("short", "short", "short")
		w := start(t, command, env)
		w.awaitReports(t, 2)
		if deployment == deployments/2 {
			node.Stop(t)
			w.awaitReports(t, 4) // more than can have been in flight
			node.Start(t, listen)
		}
		w.stop(t)
	}

	w := start(t, command, slices.Concat(env, []string{"LAST=1"}))
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	for _, one := range sent {
		job, err := queue.WaitJob(ctx, one)
		require.NoError(t, err)
		require.Equal(t, "whole", string(job.Result))
		require.Empty(t, job.Failures)
		require.Equal(t, 1, job.Attempts)
	}
	w.stop(t)
}

// A worker is one deployment.
type worker struct {
	process *exec.Cmd
	output  string // the path of its stdout and stderr
}

func start(t *testing.T, command, env []string) *worker {
	t.Helper()
	output, err := os.CreateTemp(t.TempDir(), "output")
	require.NoError(t, err)
	defer output.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 2*patience)
	t.Cleanup(cancel)
	w := &worker{process: exec.CommandContext(ctx, command[0], command[1:]...), output: output.Name()}
	w.process.Env, w.process.Stdout, w.process.Stderr = env, output, output
	process.EndWithTest(w.process)
	require.NoError(t, w.process.Start())
	return w
}

func (w *worker) printed() []byte {
	output, _ := os.ReadFile(w.output) // a missing file fails the caller's condition
	return output
}

// awaitReports waits until the long jobs have made this many further progress reports.
func (w *worker) awaitReports(t *testing.T, count int) {
	t.Helper()
	reports := func() int { return bytes.Count(w.printed(), []byte("long\n")) }
	want := reports() + count
	require.Eventually(t, func() bool { return reports() >= want }, patience, 10*time.Millisecond, "the long jobs are not running")
}

func (w *worker) stop(t *testing.T) {
	t.Helper()
	require.NoError(t, w.process.Process.Signal(syscall.SIGTERM))
	err := w.process.Wait()
	require.NoError(t, err, "%s", w.printed())
}

// bundle builds the TypeScript worker from the SDK's sources, because other tests may be rebuilding its dist folder.
func bundle(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "worker.mjs")
	source, err := os.Open("testdata/worker.mjs")
	require.NoError(t, err)
	defer source.Close()
	build := exec.Command("node_modules/.bin/esbuild", "--bundle", "--platform=node", "--format=esm", "--target=node26", "--outfile="+path,
		`--tsconfig-raw={"compilerOptions": {"baseUrl": ".", "paths": {"@flotilla/client": ["src/index.ts"], "#transport": ["src/transport/node.ts"]}}}`)
	build.Dir, build.Stdin = "../../sdk/ts", source
	output, err := build.CombinedOutput()
	require.NoError(t, err, "%s", output)
	return path
}
