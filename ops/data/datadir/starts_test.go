package datadir_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/datadir"
)

// restart closes a directory and opens it again.
func restart(t *testing.T, dir *datadir.Dir) *datadir.Dir {
	t.Helper()
	require.NoError(t, dir.Close())
	return open(t, dir.Path(), datadir.Options{})
}

func TestOlderCopyOfADataDirectoryIsDetected(t *testing.T) {
	t.Parallel()
	dir := open(t, t.TempDir(), datadir.Options{})
	require.True(t, dir.IsOlderCopy("first"), "the directory predates the start that the cluster knows")
	require.NoError(t, dir.NoteStart("first", ""))
	require.False(t, dir.IsOlderCopy(""), "the cluster does not know the node")
	require.False(t, dir.IsOlderCopy("first"))
	copied := t.TempDir()
	require.NoError(t, os.CopyFS(copied, os.DirFS(dir.Path())))

	dir = restart(t, dir)
	require.NoError(t, dir.NoteStart("second", "first"))
	dir = restart(t, dir)
	require.False(t, dir.IsOlderCopy("first"), "the second was never registered")
	require.False(t, dir.IsOlderCopy("second"))

	older := open(t, copied, datadir.Options{})
	require.True(t, older.IsOlderCopy("second"))
	replica := datadir.Replica{Shard: 2, Replica: 3}
	require.NoError(t, older.MarkReplica(2, 3))
	require.NoError(t, older.DistrustReplica(2, 3))
	require.NoError(t, older.DistrustReplica(4, 7))
	require.NoError(t, older.NoteStart("third", ""))
	older = restart(t, older)
	require.True(t, older.IsOlderCopy("second"), "the start that the cluster knows is still not recorded")
	require.NoError(t, older.NoteStart("third", "second"))
	older = restart(t, older)
	require.False(t, older.IsOlderCopy("second"), "an older copy is reported only once")
	require.NoError(t, older.NoteStart("fourth", "third"))
	require.Equal(t, []datadir.Replica{replica, {Shard: 4, Replica: 7}}, older.Outdated(), "the replicas remain outdated")
	require.NoError(t, older.UnmarkReplica(4, 7), "a replica that never ran on this node")
	require.Equal(t, []datadir.Replica{replica}, older.Outdated())
	require.NoError(t, older.DistrustReplica(5, 1))
	require.NoError(t, older.DistrustReplica(5, 1))
	older = restart(t, older)
	require.Equal(t, []datadir.Replica{replica, {Shard: 5, Replica: 1}}, older.Outdated())
	require.NoError(t, older.Trust())
	require.Empty(t, restart(t, older).Outdated())
}

// A copied data directory is detected by file creation times, which a copy changes but a rename preserves.
func TestCopiedDirectoryIsDetected(t *testing.T) {
	t.Parallel()
	dir := open(t, t.TempDir(), datadir.Options{})
	require.False(t, dir.IsCopied())
	require.NoError(t, dir.NoteStart("first", ""))
	data, err := os.ReadFile(filepath.Join(dir.Path(), "starts.json"))
	require.NoError(t, err)
	if !strings.Contains(string(data), `"birth"`) {
		t.Skip("the file system does not record file creation times")
	}
	dir = restart(t, dir)
	require.False(t, dir.IsCopied())

	require.NoError(t, dir.Close())
	path := filepath.Join(t.TempDir(), "moved")
	require.NoError(t, os.Rename(dir.Path(), path))
	dir = open(t, path, datadir.Options{})
	require.False(t, dir.IsCopied(), "a renamed directory is not a copy")

	copied := filepath.Join(t.TempDir(), "copy")
	require.NoError(t, os.CopyFS(copied, os.DirFS(path)))
	later := open(t, copied, datadir.Options{})
	require.True(t, later.IsCopied())
	require.NoError(t, later.NoteStart("second", "first"))
	later = restart(t, later)
	require.True(t, later.IsCopied(), "a restart does not clear the flag")
	require.NoError(t, later.Settle())
	require.False(t, later.IsCopied())
	require.False(t, restart(t, later).IsCopied())
}

// TestLegacyStartHistoryIsRead reads the history of node starts in an older format, which did not record the directory's creation time.
func TestLegacyStartHistoryIsRead(t *testing.T) {
	t.Parallel()
	dir := open(t, t.TempDir(), datadir.Options{})
	require.NoError(t, dir.Close())
	old := `{"format_version": 1, "starts": ["first"], "outdated": [{"shard": 2, "replica": 1}]}`
	require.NoError(t, os.WriteFile(filepath.Join(dir.Path(), "starts.json"), []byte(old), 0o600))
	dir = open(t, dir.Path(), datadir.Options{})
	require.False(t, dir.IsCopied(), "a copy cannot be detected without a recorded creation time")
	require.False(t, dir.IsOlderCopy("first"))
	require.Equal(t, []datadir.Replica{{Shard: 2, Replica: 1}}, dir.Outdated())
	require.NoError(t, dir.NoteStart("second", "first"))
	require.False(t, restart(t, dir).IsCopied())
}

// A data directory records a bounded history of the node's starts. Even after many restarts without reaching any peer, that history must
// keep the last start that the peers know about. Otherwise the node would conclude that its directory was restored from an older copy.
func TestLastStartKnownToPeersIsRememberedAfterManyRestarts(t *testing.T) {
	t.Parallel()
	dir := open(t, t.TempDir(), datadir.Options{})
	require.NoError(t, dir.NoteStart("known", ""))
	for i := range 1010 {
		require.NoError(t, dir.NoteStart(fmt.Sprint(i), "known"))
	}
	require.False(t, dir.IsOlderCopy("known"))
	require.False(t, dir.IsOlderCopy("1009"))
	require.True(t, dir.IsOlderCopy("3"), "the start history is bounded")
}
