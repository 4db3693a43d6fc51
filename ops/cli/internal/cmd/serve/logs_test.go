package serve

import (
	"bytes"
	"encoding/json"
	"log"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLogFormat(t *testing.T) {
	t.Parallel()
	var f logFormat
	require.Equal(t, "text", f.String(), "the default")
	require.ErrorContains(t, f.Set("xml"), "expected text or json")
	require.Contains(t, string(formatText.lostLines(3)), "lines=3")

	var out bytes.Buffer
	slog.New(formatJSON.handler(&out, slog.LevelInfo)).Info("one")
	out.Write(formatJSON.lostLines(3))
	log.New(formatJSON.library(&out), "", 0).Println("a library's \"words\"")
	for line := range bytes.Lines(out.Bytes()) {
		require.True(t, json.Valid(line), string(line))
	}
	require.Equal(t, 3, bytes.Count(out.Bytes(), []byte{'\n'}))
}

// Log lines go to the renamed file until the node detects the rotation.
func TestLogFileIsReopenedAfterRotation(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "access.log")
	l, err := openLogFile(path)
	require.NoError(t, err)
	write := func(line string) {
		_, err := l.Write([]byte(line))
		require.NoError(t, err)
	}
	write("1\n")
	require.NoError(t, os.Rename(path, path+".1"))
	l.checked = time.Now().Add(time.Hour)
	write("2\n")
	l.checked = time.Time{}
	write("3\n")
	require.NoError(t, l.Close())
	for name, want := range map[string]string{path + ".1": "1\n2\n", path: "3\n"} {
		text, err := os.ReadFile(name)
		require.NoError(t, err)
		require.Equal(t, want, string(text))
	}

	_, err = openLogFile(filepath.Join(path, "no", "directory"))
	require.ErrorContains(t, err, "open log file")
}

// Log formats are case-insensitive, like log levels.
func TestLogFormatsAreCaseInsensitive(t *testing.T) {
	t.Parallel()
	var format logFormat
	require.NoError(t, format.Set("JSON"))
	require.Equal(t, formatJSON, format)
	require.Error(t, format.Set("xml"))
}

// If the log file flag is given without a value, the flag that follows it must not be used as the file name.
func TestLogFileFlagDoesNotTakeTheNextFlagAsItsValue(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	_, err := openLogFile("--slow-operation=1s")
	require.ErrorContains(t, err, `"--slow-operation=1s" looks like a flag`)
	l, err := openLogFile(filepath.Join(dir, "--access"))
	require.NoError(t, err)
	require.NoError(t, l.Close())
}
