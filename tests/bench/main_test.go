package main

import (
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/bench/internal/harness"
)

// TestMain lets the test binary act as the helper processes that delay syncs.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && slices.Contains([]string{harness.DelaySyncsCommand, harness.HoldSyncsCommand}, os.Args[1]) {
		main()
		return
	}
	os.Exit(m.Run())
}

func TestSlowDiskSimulationDelaysEachFsync(t *testing.T) {
	t.Parallel()
	self, err := os.Executable()
	require.NoError(t, err)
	cmd := exec.CommandContext(t.Context(), self, harness.DelaySyncsCommand, "100ms", "/bin/sh", "-c", "touch file && sync file && sync --data file")
	cmd.Dir = t.TempDir()
	began := time.Now()
	output, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", output)
	require.GreaterOrEqual(t, time.Since(began), 200*time.Millisecond)
	require.EqualValues(t, 2, (&harness.Server{Dir: cmd.Dir}).Syncs())
}

func TestPublishedPlotsCanBeRedrawn(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	require.NoError(t, run(t.Context(), []string{"-plots", dir, "-plots-from", "../../docs/performance/points.json"}, t.Output(), t.Output()))
	require.FileExists(t, dir+"/by-callers.svg")
}
