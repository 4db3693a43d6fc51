package raftlog

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
)

// A directory holds the files of a store. Tests use an implementation that can lose unsynced data.
type directory interface {
	io.Closer
	path(name string) string
	list() ([]string, error)
	// open opens a file for reading and writing, and creates it if it is missing.
	open(name string) (f file, size int64, err error)
	rename(from, to string) error
	remove(name string) error
	// sync makes the directory's entries durable.
	sync() error
}

type file interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	// sync makes the file's data and size durable.
	sync() error
}

// diskDirectory is a directory on disk. Its handle stays open, so that syncing the directory cannot fail because the process has
// run out of file descriptors.
type diskDirectory struct {
	handle vfs.File
	files  vfs.FS
	name   string
}

// makeDirectory durably creates a directory if it does not exist, and opens it.
func makeDirectory(files vfs.FS, path string) (diskDirectory, error) {
	if err := files.MkdirAll(path, 0o700); err != nil {
		return diskDirectory{}, err
	}
	if err := fsync.DirWith(files.OpenDir, filepath.Dir(path)); err != nil {
		return diskDirectory{}, err
	}
	return openDirectory(files, path)
}

func openDirectory(files vfs.FS, path string) (diskDirectory, error) {
	handle, err := files.OpenDir(path)
	return diskDirectory{handle: handle, files: files, name: path}, err
}

func (d diskDirectory) path(name string) string { return filepath.Join(d.name, name) }

func (d diskDirectory) list() ([]string, error) {
	names, err := d.files.List(d.name)
	slices.Sort(names)
	return names, err
}

func (d diskDirectory) open(name string) (file, int64, error) {
	f, err := d.files.OpenReadWrite(d.path(name), vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, 0, err
	}
	info, err := f.Stat()
	if err == nil && info.Size() == 0 {
		err = os.Chmod(d.path(name), 0o600) // vfs creates files that everybody can read
	}
	if err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	return diskFile{f, d.path(name)}, info.Size(), nil
}

func (d diskDirectory) rename(from, to string) error { return d.files.Rename(d.path(from), d.path(to)) }

func (d diskDirectory) remove(name string) error { return d.files.Remove(d.path(name)) }

// Close implements io.Closer.
func (d diskDirectory) Close() error { return d.handle.Close() }

func (d diskDirectory) sync() error { return d.handle.Sync() }

type diskFile struct {
	vfs.File
	path string
}

// sync makes the file's data durable. It uses fdatasync, which is faster than fsync because it does not wait for the file system
// journal to record the file's timestamps.
func (f diskFile) sync() error {
	for {
		err := f.SyncData()
		if err == nil {
			return nil
		}
		if !errors.Is(err, syscall.EINTR) {
			return &fs.PathError{Op: "sync", Path: f.path, Err: err}
		}
	}
}
