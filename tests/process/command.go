package process

import (
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A Command is a long-running flotilla command.
type Command struct {
	job *job
	out *output
}

// Launch starts a command and does not wait. It is killed at the end of the test.
func (h *Home) Launch(t *testing.T, args ...string) *Command {
	t.Helper()
	c := &Command{out: newOutput(nil)}
	c.job = start(t, Invocation{Home: h, Args: args, Stdout: c.out, Stderr: c.out})
	t.Cleanup(func() { _ = c.job.Signal(os.Kill) })
	return c
}

// Await waits until the command prints text, and returns the rest of that line.
func (c *Command) Await(t *testing.T, text string) (rest string) {
	t.Helper()
	require.Eventually(t, func() bool {
		_, after, found := strings.Cut(c.out.String(), text)
		line, _, whole := strings.Cut(after, "\n")
		rest = line
		return found && whole
	}, commandTimeout, time.Millisecond, "the command did not print %q", text)
	return rest
}

// End stops the command gracefully and returns its exit code.
func (c *Command) End(t *testing.T) int {
	t.Helper()
	c.Signal(t, syscall.SIGTERM)
	return c.Wait(t)
}

// Signal sends a signal to the command.
func (c *Command) Signal(t *testing.T, signal os.Signal) {
	t.Helper()
	require.NoError(t, c.job.Signal(signal))
}

// Wait waits for the command to exit, and returns its exit code.
func (c *Command) Wait(t *testing.T) int {
	t.Helper()
	select {
	case <-c.job.exited:
	case <-time.After(commandTimeout):
		require.FailNow(t, "the command did not exit", c.out.String())
	}
	return c.job.code
}

// Kill sends SIGKILL if the command is still running, and waits for it to exit.
func (c *Command) Kill() { c.job.kill() }

// HasEnded reports whether the command has ended.
func (c *Command) HasEnded() bool { return !c.job.running() }

// EndWithTest makes a child process exit with the test binary, as nodes do. Call it before starting the process.
func EndWithTest(cmd *exec.Cmd) { endWithParent(cmd) }
