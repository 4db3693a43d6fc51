package process

import (
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// A Command is one of flotilla's that goes on until it is ended.
type Command struct {
	cmd   *exec.Cmd
	out   *output
	ended chan struct{} // closed once it has
}

// Launch starts a command and does not wait. It is killed at the end of the test.
func (h *Home) Launch(t *testing.T, args ...string) *Command {
	t.Helper()
	c := &Command{cmd: h.command(t, args), out: newOutput(nil), ended: make(chan struct{})}
	c.cmd.Stdout, c.cmd.Stderr = c.out, c.out
	require.NoError(t, c.cmd.Start())
	go func() {
		_ = c.cmd.Wait() // how it ended is in ProcessState
		close(c.ended)
	}()
	t.Cleanup(func() { _ = c.cmd.Process.Kill() })
	return c
}

// Await waits until the command prints something, and returns the rest of that line.
func (c *Command) Await(t *testing.T, text string) (rest string) {
	t.Helper()
	require.Eventually(t, func() bool {
		_, after, found := strings.Cut(c.out.String(), text)
		line, _, whole := strings.Cut(after, "\n")
		rest = line
		return found && whole
	}, commandTimeout, time.Millisecond, "%q in what the command prints", text)
	return rest
}

// End asks the command to end, and returns its exit code.
func (c *Command) End(t *testing.T) int {
	t.Helper()
	require.NoError(t, c.cmd.Process.Signal(syscall.SIGTERM))
	select {
	case <-c.ended:
	case <-time.After(commandTimeout):
		require.FailNow(t, "the command does not end", c.out.String())
	}
	return c.cmd.ProcessState.ExitCode()
}

// Kill ends the command as kill -9 does, if it still runs, and waits until it has ended.
func (c *Command) Kill() {
	_ = c.cmd.Process.Kill() // it may have ended by itself
	<-c.ended
}

// HasEnded reports whether the command has ended.
func (c *Command) HasEnded() bool {
	select {
	case <-c.ended:
		return true
	default:
		return false
	}
}

// EndWithTest has another program that a test starts end with the test binary, as nodes do. Call it before the start.
func EndWithTest(cmd *exec.Cmd) { endWithParent(cmd) }
