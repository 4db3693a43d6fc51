package store

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
)

// This file makes sure that a directory entry is never trusted after its sync has failed (S6). Pebble itself does the same for
// the contents of files. See DESIGN.md.

// orderedFiles wraps the file system that Pebble uses. It makes a failed sync of a directory fatal. It also adds the syncs that
// keep the steps in order when Pebble replaces a marker file (see marker.go).
//
// A failed directory sync must be fatal because flushes and compactions share the directory. After one sync has failed, a later
// sync could succeed without writing the new file names to disk. The MANIFEST would then list files that are gone after a reboot.
type orderedFiles struct {
	vfs.FS
	fail func(error)
	// syncing is held while a directory is being synced. After a failed sync it is never released, which blocks all later syncs.
	syncing sync.Mutex
}

// Create implements vfs.FS. Before it creates a marker file, it syncs the directory, so that the marker never refers to a
// MANIFEST that a crash could lose.
func (f *orderedFiles) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if err := f.syncBeforeMarker(name); err != nil {
		return nil, err
	}
	return f.FS.Create(name, category)
}

// Remove implements vfs.FS. Before it removes an old marker file, it syncs the directory, so that the new marker is durable
// first.
func (f *orderedFiles) Remove(name string) error {
	if err := f.syncBeforeMarker(name); err != nil {
		return err
	}
	return f.FS.Remove(name)
}

// OpenDir implements vfs.FS.
func (f *orderedFiles) OpenDir(name string) (vfs.File, error) {
	dir, err := f.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &orderedDir{dir, name, f}, nil
}

// Unwrap implements vfs.FS.
func (f *orderedFiles) Unwrap() vfs.FS { return f.FS }

func (f *orderedFiles) syncBeforeMarker(name string) error {
	if !strings.HasPrefix(f.PathBase(name), markerPrefix) {
		return nil
	}
	return fsync.DirWith(f.OpenDir, f.PathDir(name))
}

type orderedDir struct {
	vfs.File
	name  string
	files *orderedFiles
}

// Sync implements vfs.File. If the sync fails, it reports a fatal error and blocks forever, because Pebble must not continue.
func (d *orderedDir) Sync() error {
	d.files.syncing.Lock()
	if err := d.File.Sync(); err != nil {
		d.files.fail(&FatalError{Reason: fmt.Sprintf("sync the directory %s: %v", d.name, err)})
		select {}
	}
	d.files.syncing.Unlock()
	return nil
}

// rewriteMarkers renames each marker file in dir so that it has the next sequence number, and makes that durable. An earlier
// process may have failed to sync the markers. After such a failure, only writing a directory entry again makes sure that it
// reaches the disk.
func rewriteMarkers(files vfs.FS, dir string) error {
	names, err := files.List(dir)
	if err != nil {
		return err
	}
	for _, name := range []string{manifestMarker, formatMarker} {
		found, err := findMarker(files, dir, names, name)
		if err != nil {
			return err
		}
		if found.file == "" {
			continue
		}
		next := fmt.Sprintf("%s%s.%06d.%s", markerPrefix, name, found.sequence+1, found.value)
		if err := files.Rename(files.PathJoin(dir, found.file), files.PathJoin(dir, next)); err != nil {
			return err
		}
	}
	return fsync.DirWith(files.OpenDir, dir)
}

// makeDir creates a directory and its parents durably. If the sync of a new directory's entry fails, makeDir removes that
// directory again. Otherwise, the next attempt would find the directory and assume that it is durable.
func makeDir(files vfs.FS, dir string) error {
	if _, err := files.Stat(dir); err == nil || !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	parent := files.PathDir(dir)
	if parent == dir {
		return nil
	}
	if err := makeDir(files, parent); err != nil {
		return err
	}
	if err := files.MkdirAll(dir, 0o750); err != nil {
		return err
	}
	if err := fsync.DirWith(files.OpenDir, parent); err != nil {
		return errors.Join(err, files.Remove(dir))
	}
	return nil
}
