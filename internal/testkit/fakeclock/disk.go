package fakeclock

import "github.com/cockroachdb/pebble/v2/vfs"

// FS returns the real file system. On the fake clock, it skips syncs.
func FS() vfs.FS {
	if Active() {
		return unsyncedFS{vfs.Default}
	}
	return vfs.Default
}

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
