package e2e

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/demo"
	"github.com/flotillakv/flotilla/tests/process"
)

// A demoRun is a running `flotilla demo` process whose output the test reads from a pipe.
type demoRun struct {
	cmd    *exec.Cmd
	out    io.ReadCloser
	lines  *bufio.Reader
	stderr strings.Builder
	// The directories to check for leftover files.
	home, temp, current string
}

func startDemo(t *testing.T, env ...string) *demoRun {
	t.Helper()
	program := process.Program(t)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	t.Cleanup(cancel)
	r := &demoRun{cmd: exec.CommandContext(ctx, program, "demo"), home: t.TempDir(), temp: t.TempDir(), current: t.TempDir()}
	r.cmd.Dir, r.cmd.Stderr = r.current, &r.stderr
	r.cmd.Env = (&process.Home{Dir: r.home, Env: env}).With("TMPDIR=" + r.temp).Environ()
	process.EndWithTest(r.cmd)
	var err error
	r.out, err = r.cmd.StdoutPipe()
	require.NoError(t, err)
	r.lines = bufio.NewReader(r.out)
	require.NoError(t, r.cmd.Start())
	return r
}

// await reads output until a line contains the given text.
func (r *demoRun) await(t *testing.T, text string) {
	t.Helper()
	for {
		line, err := r.lines.ReadString('\n')
		if err != nil {
			r.end(t)
			require.FailNow(t, "the demo has ended", "before %q: %s", text, r.stderr.String())
		}
		if strings.Contains(line, text) {
			return
		}
	}
}

// end waits for the demo to exit, checks that it cleaned up, and returns how it exited.
func (r *demoRun) end(t *testing.T) string {
	t.Helper()
	_ = r.cmd.Wait() // ProcessState has the exit status
	requireEmpty(t, r.home, r.temp, r.current)
	return r.cmd.ProcessState.String()
}

func requireEmpty(t *testing.T, dirs ...string) {
	t.Helper()
	for _, dir := range dirs {
		left, err := os.ReadDir(dir)
		require.NoError(t, err)
		require.Empty(t, left, dir)
	}
}

// TestDemoRunsWithoutATerminal checks that the demo runs without a terminal, and ignores endpoints in the user's environment.
func TestDemoRunsWithoutATerminal(t *testing.T) {
	t.Parallel()
	var calls atomic.Int64
	users := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { calls.Add(1) }))
	defer users.Close()
	r := startDemo(t, "FLOTILLA_API_URL="+users.URL, "FLOTILLA_OPS_URL="+users.URL, "FLOTILLA_CONTEXT=live", "FLOTILLA_DATA_DIR=data", "FLOTILLA_MISSPELT=1",
		"OTEL_EXPORTER_OTLP_ENDPOINT="+users.URL, "OTEL_TRACES_SAMPLER=always_on")
	began := time.Now()
	out, err := io.ReadAll(r.lines)
	require.NoError(t, err)
	require.Equal(t, "exit status 0", r.end(t), "%s%s", out, r.stderr.String())
	t.Logf("the demo took %s", time.Since(began).Round(100*time.Millisecond))

	shown := string(out)
	require.Equal(t, "flotilla: the demo has stopped its nodes and removed their data\n", r.stderr.String())
	require.Zero(t, calls.Load())
	require.NotContains(t, shown, "\x1b")
	for line := range strings.SplitSeq(shown, "\n") {
		if !strings.HasPrefix(line, "http://127.0.0.1:") {
			require.LessOrEqual(t, utf8.RuneCountInString(line), demo.Columns, line)
			require.NotContains(t, line, "…", "nothing is clipped")
		}
	}
	for _, scene := range demo.Scenes() {
		require.Contains(t, shown, scene.Sentence)
	}
	require.Contains(t, shown, "✗ KILLED")
	require.Regexp(t, `143 done once +✗ 1 dead letter +· +0 lost +0 done twice`, shown)
	require.Contains(t, shown, "has caught up")
}

func TestDemoCleansUpWhenStopped(t *testing.T) {
	t.Parallel()
	signal := func(s syscall.Signal) func(*demoRun) error {
		return func(r *demoRun) error { return r.cmd.Process.Signal(s) }
	}
	for name, c := range map[string]struct {
		at   string
		end  func(*demoRun) error
		want string
	}{
		"SIGHUP while it starts":       {"Three nodes start", signal(syscall.SIGHUP), "exit status 129"},
		"a closed pipe":                {"Three nodes start", func(r *demoRun) error { return r.out.Close() }, "exit status 141"},
		"SIGTERM while a node is down": {"is killed without a handover", signal(syscall.SIGTERM), "exit status 143"},
		"SIGTERM over and over": {"crashes", func(r *demoRun) error {
			go func() {
				for tick := time.Tick(5 * time.Millisecond); ; <-tick {
					if left, _ := os.ReadDir(r.temp); len(left) == 0 || r.cmd.Process.Signal(syscall.SIGTERM) != nil {
						return
					}
				}
			}()
			return nil
		}, "exit status 143|signal: terminated"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startDemo(t)
			r.await(t, c.at)
			made, err := os.ReadDir(r.temp)
			require.NoError(t, err)
			require.Len(t, made, 1, "its data is in TMPDIR")
			require.NoError(t, c.end(r))
			began := time.Now()
			require.Regexp(t, c.want, r.end(t), r.stderr.String())
			require.Empty(t, r.stderr.String())
			t.Logf("it ended after %s", time.Since(began).Round(100*time.Millisecond))
		})
	}
}
