package e2e

import (
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/process"
)

// If the CLI process is killed while it runs a user's command, for example by the OOM killer, the command's children must stop. Otherwise
// two workers could do the same work.
func TestChildCommandsExitWhenTheCLIIsKilled(t *testing.T) {
	t.Parallel()
	const command = "sleep 1000 & echo $! > pid.new; mv pid.new pid; wait"
	for name, args := range map[string][]string{
		"queue consume":    {"queue", "consume", "jobs", "--", "sh", "-c", command},
		"service register": {"service", "register", "orders", "--port", "1", "--address", "localhost", "--", "sh", "-c", command},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			home := process.Shared(t).Home
			require.Zero(t, home.Run(t, "queue", "send", "jobs", "1").Code)
			home.Begin(t, "", args...)
			child := pidIn(t, filepath.Join(home.Dir, "pid"))
			shell := parentOf(t, child)
			runner := parentOf(t, parentOf(t, shell)) // the direct parent is the supervisor process
			require.NoError(t, syscall.Kill(runner, syscall.SIGKILL))
			require.Eventually(t, func() bool { return !runs(shell) && !runs(child) }, time.Minute, 10*time.Millisecond)
		})
	}
}

// SIGTERM to `service register` is forwarded to its command. The command's children are stopped too, even if the command does not forward
// the signal to them.
func TestSIGTERMStopsARegisteredServicesCommandAndItsChildren(t *testing.T) {
	t.Parallel()
	home := process.Shared(t).Home
	ended := home.Begin(t, "", "service", "register", "orders", "--port", "1", "--address", "localhost", "--", "sh", "-c", "sleep 1000 & echo $! > pid.new; mv pid.new pid; wait")
	child := pidIn(t, filepath.Join(home.Dir, "pid"))
	require.NoError(t, syscall.Kill(parentOf(t, parentOf(t, parentOf(t, child))), syscall.SIGTERM))
	require.Equal(t, 128+int(syscall.SIGTERM), ended().Code)
	require.False(t, runs(child))
}

// A redeployment sends a signal to both the worker and its child processes. A job that is interrupted this way must not count as failed.
func TestJobInterruptedByARedeploymentDoesNotCountAsFailed(t *testing.T) {
	t.Parallel()
	node := process.Shared(t)
	home := node.Home
	require.Zero(t, home.Run(t, "queue", "set", "jobs", "--deliveries-max", "1", "--dead-letter-queue", "dead").Code)
	require.Zero(t, home.Run(t, "queue", "send", "jobs", "1").Code)
	for _, commandFirst := range []bool{true, false} {
		ended := home.Begin(t, "", "queue", "consume", "jobs", "--", "sh", "-c", "echo $$ > pid.new; mv pid.new pid; exec sleep 1000")
		file := filepath.Join(home.Dir, "pid")
		command := pidIn(t, file)
		runner := parentOf(t, parentOf(t, command))
		order := []int{runner, command}
		if commandFirst {
			order = []int{command, runner}
		}
		for _, pid := range order {
			require.NoError(t, syscall.Kill(pid, syscall.SIGTERM))
		}
		require.Zero(t, ended().Code)
		require.NoError(t, syscall.Unlink(file))
	}
	got, err := node.Client(t).Namespace("default").Queue("jobs").TryReceive(t.Context(), nil)
	require.NoError(t, err)
	require.Len(t, got, 1)
	require.Equal(t, 1, got[0].Deliveries)
}
