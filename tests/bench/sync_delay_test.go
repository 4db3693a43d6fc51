package main

import (
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// TestMain lets the tests' program be the processes that hold up syncs.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && slices.Contains([]string{delaySyncsCommand, holdSyncsCommand}, os.Args[1]) {
		main()
		return
	}
	os.Exit(m.Run())
}

func TestEachSyncIsHeldUp(t *testing.T) {
	t.Parallel()
	self, err := os.Executable()
	require.NoError(t, err)
	cmd := exec.CommandContext(t.Context(), self, delaySyncsCommand, "100ms", "/bin/sh", "-c", "touch file && sync file && sync --data file")
	cmd.Dir = t.TempDir()
	began := time.Now()
	output, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", output)
	require.GreaterOrEqual(t, time.Since(began), 200*time.Millisecond)
	require.EqualValues(t, 2, (&server{dir: cmd.Dir}).syncs())
}
