package determinism

import (
	"bytes"
	"encoding/gob"
	"os"
	"regexp"
	"testing"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/machine"
)

const recordingFile = "testdata/released.gob.zst"

// recording holds log entries and the results that a released version produced for them.
type recording struct {
	Commit string
	Level  uint32
	Log    []entry
}

// TestReleasedLog fails if this version would diverge from the last release during a rolling upgrade. The fix is to gate the
// change with a feature level, not to record the log again.
func TestReleasedLog(t *testing.T) {
	t.Parallel()
	stream := must(zstd.NewReader(bytes.NewReader(must(os.ReadFile(recordingFile)))))
	defer stream.Close()
	var r recording
	require.NoError(t, gob.NewDecoder(stream).Decode(&r))
	last := regexp.MustCompile(`(?m)^RELEASED :=.* (\w+)$`).FindSubmatch(must(os.ReadFile("../../Makefile")))[1]
	require.Equal(t, string(last), r.Commit, "run `make record-log`")
	require.EqualValues(t, releasedLevel, r.Level, "update releasedLevel")
	t.Log(statistics(r.Log))

	newNode(t).replay(r.Log, func() int { return 3 })
}

// TestRecord writes the recorded log file, provided that the log covers every operation, timer and burst of background work.
func TestRecord(t *testing.T) {
	t.Parallel()
	commit := os.Getenv("FLOTILLA_RECORD")
	if commit == "" {
		t.Skip("run `make record-log`")
	}
	g := newGenerator(t, 1, 0)
	g.cold = true // version 0.4.0 can skip a lease's permission check because of a stale cache
	g.upgradeLegacyQueue(machine.Level)
	g.fireRareTimers()
	for _, burst := range bursts {
		g.run(12)
		g.burst(burst, undisturbed)
	}
	g.runUntilCovered(append(requiredOperations(), requiredTimers()...))
	t.Log(statistics(g.finish()), g.covered)

	var file bytes.Buffer
	stream := must(zstd.NewWriter(&file, zstd.WithEncoderLevel(zstd.SpeedBestCompression)))
	require.NoError(t, gob.NewEncoder(stream).Encode(recording{commit, machine.Level, g.finish()}))
	require.NoError(t, stream.Close())
	require.NoError(t, os.WriteFile(recordingFile, file.Bytes(), 0o644))
}
