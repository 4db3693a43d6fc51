package harness

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// newShell returns a fake server that runs a shell command. It is ready once the command creates the file "ready" in its directory.
func newShell(t *testing.T, line string) *Server {
	t.Helper()
	s := &Server{Name: "shell", Dir: t.TempDir(), Path: "/bin/sh", Args: []string{"-c", line}}
	s.Probe = func(context.Context) error {
		_, err := os.Stat(filepath.Join(s.Dir, "ready"))
		return err
	}
	t.Cleanup(s.Stop)
	return s
}

func TestServerLifecycle(t *testing.T) {
	t.Parallel()
	s := newShell(t, `touch ready; echo "$FACT" >> facts; sleep 60 & wait`)
	s.env = []string{"FACT=told"}
	took, err := s.Start(t.Context())
	require.NoError(t, err)
	require.Positive(t, took)
	u, err := s.Usage()
	require.NoError(t, err)
	require.Positive(t, u.RSS)

	first := s.Process.Pid
	require.NoError(t, os.Remove(filepath.Join(s.Dir, "ready")))
	_, err = s.Restart(t.Context())
	require.NoError(t, err)
	require.NotEqual(t, first, s.Process.Pid)

	exited := s.Exited
	s.Stop()
	<-exited
	s.Stop() // stopping twice is harmless
}

func TestServerExitIsDetected(t *testing.T) {
	t.Parallel()
	s := newShell(t, "echo the port is in use >&2; exit 1")
	_, err := s.Start(t.Context())
	require.ErrorContains(t, err, "ended before it served")
	require.ErrorContains(t, err, "the port is in use")

	s = newShell(t, "touch ready; read line < fifo; exit 1")
	fifo := filepath.Join(s.Dir, "fifo")
	require.NoError(t, syscall.Mkfifo(fifo, 0o600))
	_, err = s.Start(t.Context())
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(fifo, []byte("end\n"), 0o600))
	<-s.Exited
	_, err = s.Usage()
	require.ErrorContains(t, err, "ended by itself")
}

func TestStartTimesOutIfTheServerIsNeverReady(t *testing.T) {
	t.Parallel()
	s := newShell(t, "sleep 60")
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	_, err := s.Start(ctx)
	require.ErrorContains(t, err, "does not serve")
	require.ErrorIs(t, err, os.ErrNotExist)
}

func TestCgroupWithoutAMemoryControllerIsRejectedAndRemoved(t *testing.T) {
	t.Parallel()
	parent := t.TempDir()
	_, err := newCgroup(parent, "server", 1)
	require.ErrorContains(t, err, "no memory controller")
	entries, err := os.ReadDir(parent)
	require.NoError(t, err)
	require.Empty(t, entries)

	var none *cgroup
	require.NoError(t, errors.Join(none.add(1), none.remove()))
}
