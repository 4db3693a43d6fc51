package simdisk_test

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/simdisk"
)

type machine struct {
	*simdisk.Disk
	t    *testing.T
	root string
}

func boot(t *testing.T) machine {
	t.Helper()
	root := t.TempDir()
	m := machine{simdisk.New(root), t, root}
	t.Cleanup(m.Close)
	require.NoError(t, m.Boot(func() {}))
	return m
}

func (m machine) path(name string) string { return filepath.Join(m.root, name) }

func (m machine) write(name string, offset int64, text string) vfs.File {
	file, err := m.FS().OpenReadWrite(m.path(name), vfs.WriteCategoryUnspecified)
	require.NoError(m.t, err)
	m.t.Cleanup(func() { _ = file.Close() })
	_, err = file.WriteAt([]byte(text), offset)
	require.NoError(m.t, err)
	return file
}

func (m machine) syncRoot() {
	dir, err := os.Open(m.root)
	require.NoError(m.t, err)
	defer dir.Close()
	require.NoError(m.t, m.Sync(dir))
}

func (m machine) files() map[string]string {
	entries, err := os.ReadDir(m.root)
	require.NoError(m.t, err)
	files := map[string]string{}
	for _, entry := range entries {
		data, err := os.ReadFile(m.path(entry.Name()))
		require.NoError(m.t, err)
		files[entry.Name()] = string(data)
	}
	return files
}

func (m machine) afterPowerLoss(random *rand.Rand) map[string]string {
	require.NoError(m.t, m.LosePower(random))
	return m.files()
}

func TestUnsyncedDataSurvivesProcessCrashButNotPowerLoss(t *testing.T) {
	m := boot(t)
	require.NoError(t, m.write("durable", 0, "old").Sync())
	require.NoError(t, m.write("removed", 0, "back").Sync())
	m.write("unsynced", 0, "lost")
	m.syncRoot()
	m.write("durable", 0, "newer")
	require.NoError(t, os.Remove(m.path("removed")))
	require.NoError(t, m.write("unnamed", 0, "lost").Sync())
	cached := m.files()

	m.Crash()
	require.NoError(t, m.write("unsynced", 0, "after the crash").Sync())
	require.NoError(t, os.Rename(m.path("durable"), m.path("moved")))
	m.syncRoot()
	require.NoError(t, m.Revert())
	require.Equal(t, cached, m.files())
	require.Equal(t, map[string]string{"durable": "old", "removed": "back", "unsynced": ""}, m.afterPowerLoss(nil))
}

func TestLaterSyncDoesNotPersistDataOfFailedSync(t *testing.T) {
	m := boot(t)
	m.Inject(func(op simdisk.Op) error { return map[simdisk.Kind]error{simdisk.Sync: syscall.EIO}[op.Kind] })
	for _, name := range []string{"trusted", "rewritten"} {
		require.ErrorIs(t, m.write(name, 0, "a").Sync(), syscall.EIO)
	}
	m.Inject(nil)
	require.NoError(t, m.write("trusted", 4096, "b").Sync())
	require.NoError(t, m.write("rewritten", 0, "a").Sync())
	m.syncRoot()
	require.Equal(t, "a", m.files()["trusted"][:1])
	require.Equal(t, map[string]string{"trusted": strings.Repeat("\x00", 4096) + "b", "rewritten": "a"}, m.afterPowerLoss(nil))
}

func TestPowerLossCanKeepAnyUnsyncedSectorButNeverHalfOfARename(t *testing.T) {
	sectors, renames := map[string]bool{}, map[string]bool{}
	for seed := range uint64(60) {
		m := boot(t)
		for name, text := range map[string]string{"log": strings.Repeat("o", 1024), "file": "old", "tmp": "new"} {
			require.NoError(t, m.write(name, 0, text).Sync())
		}
		m.syncRoot()
		m.write("log", 0, strings.Repeat("n", 1024))
		require.NoError(t, m.FS().Rename(m.path("tmp"), m.path("file")))
		files := m.afterPowerLoss(rand.New(rand.NewPCG(seed, 0)))
		sectors[files["log"][511:513]], renames[files["file"]+","+files["tmp"]] = true, true
	}
	require.Equal(t, map[string]bool{"oo": true, "on": true, "no": true, "nn": true}, sectors)
	require.Equal(t, map[string]bool{"old,new": true, "new,": true}, renames)
}

func TestInjectedFileDamageIsVisibleAndSurvivesPowerLoss(t *testing.T) {
	m := boot(t)
	for _, name := range []string{"flipped", "truncated", "deleted"} {
		require.NoError(t, m.write(name, 0, "abc").Sync())
	}
	m.syncRoot()
	require.NoError(t, m.FlipBit(m.path("flipped"), 8+5))
	require.NoError(t, m.Truncate(m.path("truncated"), 1))
	require.NoError(t, m.Delete(m.path("deleted")))
	want := map[string]string{"flipped": "aBc", "truncated": "a"}
	require.Equal(t, want, m.files())
	require.Equal(t, want, m.afterPowerLoss(nil))
}

// Syncing a directory also updates the simulated inodes of its files, which must not race with a sync of one of those files. Only the race
// detector can detect a violation.
func TestFileAndItsDirectoryCanSyncConcurrently(t *testing.T) {
	m := boot(t)
	file, synced := m.write("file", 0, "text"), make(chan error)
	for range 100 {
		go func() { synced <- file.Sync() }()
		m.syncRoot()
		require.NoError(t, <-synced)
	}
}
