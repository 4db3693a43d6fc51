package inprocess

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

// unsyncedFS skips syncs. They take real time, and make no difference unless the power fails.
type unsyncedFS struct{ vfs.FS }

// Create implements vfs.FS.
func (f unsyncedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	return unsynced(f.FS.Create(name, category))
}

// OpenReadWrite implements vfs.FS.
func (f unsyncedFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return unsynced(f.FS.OpenReadWrite(name, category, opts...))
}

// OpenDir implements vfs.FS.
func (f unsyncedFS) OpenDir(name string) (vfs.File, error) { return unsynced(f.FS.OpenDir(name)) }

// Unwrap implements vfs.FS.
func (f unsyncedFS) Unwrap() vfs.FS { return f.FS }

func unsynced(file vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return unsyncedFile{file}, nil
}

type unsyncedFile struct{ vfs.File }

// Sync implements vfs.File.
func (unsyncedFile) Sync() error { return nil }

// SyncData implements vfs.File.
func (unsyncedFile) SyncData() error { return nil }

// SyncTo implements vfs.File.
func (unsyncedFile) SyncTo(int64) (fullSync bool, err error) { return false, nil }

// dataDirOf returns the value of --data-dir.
func dataDirOf(args []string) string {
	if i := slices.Index(args, "--data-dir"); i >= 0 && i+1 < len(args) {
		return args[i+1]
	}
	return ""
}

// saveCrashImage copies the stores and Raft logs under a data directory, which nothing may write meanwhile.
// The returned function puts the copies back. That undoes what a killed node flushes while it closes its files.
func saveCrashImage(t *testing.T, dataDir string) (restore func() error) {
	t.Helper()
	copies := make(map[string]string)
	for _, pattern := range []string{"state", "raft", "n*/state", "n*/raft"} {
		dirs, err := filepath.Glob(filepath.Join(dataDir, pattern))
		require.NoError(t, err)
		for _, dir := range dirs {
			copies[dir] = filepath.Join(t.TempDir(), "image")
			require.NoError(t, os.CopyFS(copies[dir], os.DirFS(dir)))
		}
	}
	return func() (err error) {
		for dir, saved := range copies {
			err = errors.Join(err, os.RemoveAll(dir), os.Rename(saved, dir))
		}
		return err
	}
}
