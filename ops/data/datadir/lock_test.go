package datadir_test

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/datadir"
)

// holdVariable names an environment variable. If it is set, the test binary locks a directory until its stdin is closed, instead of
// running tests.
const holdVariable = "FLOTILLA_TEST_HOLD_DATA_DIR"

func TestMain(m *testing.M) {
	if path := os.Getenv(holdVariable); path != "" {
		hold(path)
		return
	}
	os.Exit(m.Run())
}

func hold(path string) {
	dir, err := datadir.Open(path, datadir.Options{})
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	fmt.Println("held by", dir.Identity().NodeID)
	_, _ = io.Copy(io.Discard, os.Stdin)
	_ = dir.Close()
}

// TestOneProcessAtATime locks the directory in another process, and checks that killing that process releases the lock immediately.
func TestOneProcessAtATime(t *testing.T) {
	t.Parallel()
	path := t.TempDir()
	holder := exec.CommandContext(t.Context(), os.Args[0])
	holder.Env = append(os.Environ(), holdVariable+"="+path)
	stdin, err := holder.StdinPipe()
	require.NoError(t, err)
	defer stdin.Close()
	stdout, err := holder.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, holder.Start())
	line, err := bufio.NewReader(stdout).ReadString('\n')
	require.NoError(t, err)
	require.Contains(t, line, "held by")

	_, err = datadir.Open(path, datadir.Options{})
	var locked *datadir.LockedError
	require.ErrorAs(t, err, &locked)
	require.Equal(t, &datadir.LockedError{Path: path, PID: holder.Process.Pid}, locked)
	require.Equal(t, err, datadir.CheckFree(path))
	require.ErrorContains(t, err, fmt.Sprintf("process %d", holder.Process.Pid))

	require.NoError(t, holder.Process.Kill())
	require.Error(t, holder.Wait())
	require.NoError(t, datadir.CheckFree(path))
	require.NoError(t, datadir.CheckFree(filepath.Join(path, "new")))
	open(t, path, datadir.Options{})
}

// The lock also prevents one process from opening the directory twice.
func TestOneProcessCannotOpenTheDirectoryTwice(t *testing.T) {
	t.Parallel()
	path := t.TempDir()
	dir := open(t, path, datadir.Options{})
	_, err := datadir.Open(path, datadir.Options{})
	var locked *datadir.LockedError
	require.ErrorAs(t, err, &locked)
	require.Equal(t, os.Getpid(), locked.PID)
	require.NoError(t, dir.Close())
	open(t, path, datadir.Options{})
}
