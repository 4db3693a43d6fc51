package e2e

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// runs reports whether a process is alive and not a zombie.
func runs(pid int) bool {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	return err == nil && !strings.Contains(string(stat), ") Z ")
}

// pidIn waits until a command has written its process id to a file.
func pidIn(t *testing.T, path string) (pid int) {
	t.Helper()
	require.Eventually(t, func() bool {
		text, err := os.ReadFile(path)
		if err == nil {
			pid, err = strconv.Atoi(strings.TrimSpace(string(text)))
		}
		return err == nil
	}, time.Minute, 10*time.Millisecond)
	return pid
}

func TestLockCommandRunsAProgram(t *testing.T) {
	t.Parallel()
	node := process.Shared(t)
	home := node.Home
	ns := node.Client(t).Namespace("default")

	ran := home.Run(t, "lock", "reports", "--", "sh", "-c", `echo "token $FLOTILLA_FENCING_TOKEN"; sleep 1000 & echo $!; exit 7`)
	require.Equal(t, 7, ran.Code, "expected the command's exit code: %s", ran.Stderr)
	lines := strings.Fields(ran.Stdout)
	require.Equal(t, []string{"token", "1"}, lines[:2])
	child, err := strconv.Atoi(lines[2])
	require.NoError(t, err)
	require.False(t, runs(child), "child processes must exit with the command")

	for what, tt := range map[string]struct {
		code int
		args []string
	}{
		"a signal":                    {128 + int(syscall.SIGKILL), []string{"a", "--", "sh", "-c", "kill -9 $$"}},
		"no such command":             {127, []string{"a", "--", "no-such-command"}},
		"not a program":               {126, []string{"a", "--", home.Dir}},
		"no command":                  {2, []string{"a"}},
		"no dashes":                   {2, []string{"a", "true"}},
		"a name of a subcommand":      {0, []string{"--", "get", "true"}},
		"that name before the dashes": {2, []string{"get", "--", "true"}},
		"a negative wait":             {2, []string{"a", "--wait", "-1s", "--", "true"}},
		"a negative least time":       {2, []string{"a", "--at-least", "-1s", "--", "true"}},
		"more than the TTL":           {2, []string{"a", "--at-least", "10s", "--ttl", "5s", "--", "true"}},
		"too many permits":            {2, []string{"a", "--permits", "1001", "--", "true"}},
	} {
		got := home.Run(t, append([]string{"lock"}, tt.args...)...)
		require.Equal(t, tt.code, got.Code, "%s: %s", what, got.Stderr)
	}

	require.Zero(t, home.Run(t, "lock", "nightly", "--at-least", "20s", "--", "true").Code)
	require.Equal(t, 5, home.Run(t, "lock", "nightly", "--wait", "0", "--", "true").Code, "--at-least keeps the lock after the command exits")

	held, err := ns.Locks.Acquire(t.Context(), "reports", nil)
	require.NoError(t, err)
	for _, wait := range []string{"0s", "1ns", "1ms", "10ms"} {
		got := home.Run(t, "lock", "reports", "--wait", wait, "--", "true")
		require.Equal(t, 5, got.Code, "--wait %s: %s", wait, got.Stderr)
	}
	waiting := home.Begin(t, "", "lock", "reports", "--", "flotilla-is-not-here")
	require.Eventually(t, func() bool {
		info, err := ns.Locks.Get(t.Context(), "reports")
		return err == nil && info.WaiterCount == 1
	}, time.Minute, 10*time.Millisecond)
	require.NoError(t, held.Release(t.Context()))
	require.Equal(t, 127, waiting().Code, "the waiter acquired the lock and tried to run its command")

	fenced := func(token string) int {
		return home.Run(t, "kv", "put", "reports/today", "done", "--fence", "reports:"+token).Code
	}
	held, err = ns.Locks.Acquire(t.Context(), "reports", nil)
	require.NoError(t, err)
	require.Equal(t, 0, fenced(strconv.FormatUint(held.Token(), 10)))
	require.Equal(t, 1, fenced("1"))
	require.Equal(t, 2, fenced("one"))
}

// TestLockCommandStopsItsProgramWhenTheLockIsLost makes the node hang while `flotilla lock` runs a program. The program and its children
// must be terminated before another client can acquire the lock.
func TestLockCommandStopsItsProgramWhenTheLockIsLost(t *testing.T) {
	t.Parallel()
	home := process.NewHome(t)
	node := home.Dev(t, t.TempDir())
	client := node.Client(t)
	file := filepath.Join(home.Dir, "pid")
	ended := home.Begin(t, "", "lock", "reports", "--ttl", "6s", "--", "sh", "-c",
		`trap "" TERM; (trap "" TERM; while :; do sleep 0.1; done) & echo $! > pid.new; mv pid.new pid; wait`)
	child := pidIn(t, file)
	before, err := client.Namespace("default").Locks.Get(t.Context(), "reports")
	require.NoError(t, err)
	require.True(t, runs(child))

	node.Pause(t)
	result := ended()
	require.False(t, runs(child))
	node.Resume(t)
	require.Equal(t, 5, result.Code, result.Stderr)
	require.Contains(t, result.Stderr, "lost")
	next, err := client.Namespace("default").Locks.Acquire(t.Context(), "reports", nil)
	require.NoError(t, err)
	require.Greater(t, next.Token(), before.Holders[0].Token)
}

// TestLockCommandStopsItsProgramWhenTheLockIsForciblyReleased force-releases the lock of `flotilla lock`. The program that it runs and
// that program's children must stop immediately, long before the lease would expire.
func TestLockCommandStopsItsProgramWhenTheLockIsForciblyReleased(t *testing.T) {
	t.Parallel()
	node := process.Shared(t)
	home := node.Home
	ended := home.Begin(t, "", "lock", "reports", "--ttl", "1h", "--", "sh", "-c", "sleep 1000 & echo $! > pid.new; mv pid.new pid; wait")
	child := pidIn(t, filepath.Join(home.Dir, "pid"))
	got := home.Run(t, "lock", "force-release", "reports")
	require.Zero(t, got.Code, got.Stderr)
	result := ended()
	require.False(t, runs(child))
	require.Equal(t, 5, result.Code, result.Stderr)
	require.Contains(t, result.Stderr, "lost")
	held, err := node.Client(t).Namespace("default").Locks.Get(t.Context(), "reports")
	require.NoError(t, err)
	require.Nil(t, held)
}

// parentOf returns the ID of a process's parent.
func parentOf(t *testing.T, pid int) (parent int) {
	t.Helper()
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	require.NoError(t, err)
	var state string
	_, err = fmt.Sscan(string(stat[strings.LastIndex(string(stat), ")")+1:]), &state, &parent)
	require.NoError(t, err)
	return parent
}

// TestProgramStopsWhenTheLockCommandThatRunsItDies stops or kills the `flotilla lock` processes that supervise a program. Neither the
// program nor its children may be running once another client has the lock.
func TestProgramStopsWhenTheLockCommandThatRunsItDies(t *testing.T) {
	t.Parallel()
	node := process.Shared(t)
	home := node.Home
	ns := node.Client(t).Namespace("default")
	for name, tt := range map[string]struct {
		signal syscall.Signal
		to     func(holder, guard, command int) []int
		code   int // the expected exit code of `flotilla lock`, or -1 if the test kills it
	}{
		"holder-killed":  {syscall.SIGKILL, func(holder, _, _ int) []int { return []int{holder} }, -1},
		"holder-stopped": {syscall.SIGSTOP, func(holder, _, _ int) []int { return []int{holder} }, 5},
		"job-stopped":    {syscall.SIGSTOP, func(holder, _, command int) []int { return []int{holder, command} }, 5},
		"guard-killed":   {syscall.SIGKILL, func(_, guard, _ int) []int { return []int{guard} }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ended := home.Begin(t, "", "lock", name, "--ttl", "9s", "--", "sh", "-c",
				`echo $$ > $0.command; (trap "" TERM; while :; do sleep 0.1; done) & echo $! > $0.new; mv $0.new $0.pid; wait`, name)
			child, command := pidIn(t, filepath.Join(home.Dir, name+".pid")), pidIn(t, filepath.Join(home.Dir, name+".command"))
			guard := parentOf(t, command)
			holder := parentOf(t, guard)
			for _, pid := range tt.to(holder, guard, command) {
				require.NoError(t, syscall.Kill(pid, tt.signal))
			}
			next, err := ns.Locks.Acquire(t.Context(), name, nil)
			require.NoError(t, err)
			require.False(t, runs(child), "the command's child is still running")
			require.False(t, runs(command), "the command is still running")
			if tt.code >= 0 {
				require.NoError(t, syscall.Kill(holder, syscall.SIGCONT))
				got := ended()
				require.Equal(t, tt.code, got.Code, got.Stderr)
			}
			require.Eventually(t, func() bool { return !runs(guard) }, time.Minute, 10*time.Millisecond, "the supervisor process must exit")
			require.NoError(t, next.Release(t.Context()))
		})
	}
}

// TestDaemonStartedUnderALockOutlivesTheLockCommand checks that a child survives if it starts its own session, as a daemon does.
func TestDaemonStartedUnderALockOutlivesTheLockCommand(t *testing.T) {
	t.Parallel()
	home := process.Shared(t).Home
	got := home.Run(t, "lock", "deploy", "--", "sh", "-c",
		`setsid sh -c 'echo $$ > pid.new; mv pid.new pid; exec sleep 1000' > /dev/null 2>&1 & until test -e pid; do sleep 0.01; done`)
	require.Zero(t, got.Code, got.Stderr)
	daemon := pidIn(t, filepath.Join(home.Dir, "pid"))
	require.True(t, runs(daemon))
	require.NoError(t, syscall.Kill(daemon, syscall.SIGKILL))
}

func TestElectionCommands(t *testing.T) {
	t.Parallel()
	node := process.Shared(t)
	home := node.Home
	ns := node.Client(t).Namespace("default")
	first := home.Begin(t, "", "election", "campaign", "scheduler", "--value", "one", "--", "sh", "-c", "echo $$ > pid.new; mv pid.new pid; exec sleep 1000")
	leads := pidIn(t, filepath.Join(home.Dir, "pid"))
	leader, err := ns.Elections.Leader(t.Context(), "scheduler")
	require.NoError(t, err)
	require.Equal(t, "one", string(leader.Value))
	require.Equal(t, fmt.Sprintf("%d one\n", leader.Token), home.Run(t, "election", "observe", "scheduler", "--count", "1").Stdout)
	require.Equal(t, fmt.Sprintf("%d one\n", leader.Token), home.Run(t, "election", "get", "scheduler").Stdout)
	require.Regexp(t, fmt.Sprintf(`(?m)^scheduler +%d .* one$`, leader.Token), home.Run(t, "election", "list").Stdout)
	require.NoError(t, syscall.Kill(leads, syscall.SIGTERM))
	require.Equal(t, 128+int(syscall.SIGTERM), first().Code)
	leader, err = ns.Elections.Leader(t.Context(), "scheduler")
	require.NoError(t, err)
	require.Equal(t, flotilla.Leader{}, leader)
	require.Equal(t, "nobody\n", home.Run(t, "election", "observe", "scheduler", "--count", "1").Stdout)
	require.Equal(t, "nobody\n", home.Run(t, "election", "get", "scheduler").Stdout)
}

// The outage is longer than the TTL, so `flotilla election campaign` stops the program that it runs, and later restarts it.
func TestElectionCommandCampaignsAgainAfterAnOutage(t *testing.T) {
	t.Parallel()
	cluster := process.NewCluster(t, 1, "--data-shards", "1") // a cluster node keeps its ports across restarts
	home := process.NewHome(t).With("FLOTILLA_API_URL="+cluster.Info.APIURL, "FLOTILLA_API_KEY="+cluster.Info.APIKey)
	// The command and its supervisor have to start within the TTL.
	ended := home.Begin(t, "", "election", "campaign", "scheduler", "--ttl", "6s", "--", "sh", "-c",
		"test ! -e back || exit 7; echo $$ > pid.new; mv pid.new pid; exec sleep 1000")
	leads := pidIn(t, filepath.Join(home.Dir, "pid"))
	cluster.Nodes[0].Kill(t)
	require.Eventually(t, func() bool { return !runs(leads) }, time.Minute, 10*time.Millisecond)
	require.NoError(t, os.WriteFile(filepath.Join(home.Dir, "back"), nil, 0o600))
	cluster.Nodes[0].Start(t)
	got := ended()
	require.Equal(t, 7, got.Code, got.Stderr)
	require.Contains(t, got.Stderr, "campaigning again")
}

// TestLocksWithCurl follows the curl instructions in docs/use/locks.md, on a node that has already issued fencing tokens.
func TestLocksWithCurl(t *testing.T) {
	t.Parallel()
	node := process.Dev(t)
	_, err := node.Client(t).Namespace("default").Locks.Acquire(t.Context(), "other", nil)
	require.NoError(t, err)
	page, err := os.ReadFile(filepath.Join("..", "..", "docs", "use", "locks.md"))
	require.NoError(t, err)
	_, script, _ := strings.Cut(string(page), "## Without an SDK\n")
	_, script, _ = strings.Cut(script, "```sh\n")
	script, _, _ = strings.Cut(script, "```")
	script = strings.NewReplacer("http://127.0.0.1:7700", node.Info.APIURL, "flotilla-data", node.DataDir).Replace(script)
	require.Contains(t, script, node.Info.APIURL)
	require.NotContains(t, script, ":7700")
	said, err := exec.Command("sh", "-euc", script).CombinedOutput()
	require.NoError(t, err, "%s", said)
	answers := strings.Split(strings.TrimSpace(string(said)), "\n")
	require.Len(t, answers, 5, "%s", said)
	for _, answer := range answers[:4] {
		require.NotContains(t, answer, "code")
	}
	require.Contains(t, answers[4], "FENCING_TOKEN_STALE")
}
