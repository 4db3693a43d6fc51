package raftlog

import (
	"errors"
	"io"
	"os"
	"path/filepath"

	"github.com/flotillakv/flotilla/shards/fault"
)

// A directory has the files of a store. Tests have one that loses what was not synced.
type directory interface {
	io.Closer
	path(name string) string
	list() ([]string, error)
	// open opens a file for reading and writing, which is created if it is missing.
	open(name string) (f file, size int64, err error)
	rename(from, to string) error
	remove(name string) error
	// sync makes the names durable.
	sync() error
}

type file interface {
	io.ReaderAt
	io.WriterAt
	io.Closer
	// sync makes durable what was written, and the size.
	sync() error
}

// diskDirectory is a directory on disk. It stays open, so that a sync needs no file descriptor of its own.
type diskDirectory struct{ *os.File }

// makeDirectory creates a directory durably, unless it is there.
func makeDirectory(path string) (diskDirectory, error) {
	if err := os.MkdirAll(path, 0o700); err != nil {
		return diskDirectory{}, err
	}
	if err := syncParent(path); err != nil {
		return diskDirectory{}, err
	}
	f, err := os.Open(path)
	return diskDirectory{f}, err
}

// syncParent makes the name of a file or directory durable.
func syncParent(path string) error {
	parent, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	return errors.Join(parent.Sync(), parent.Close())
}

func (d diskDirectory) path(name string) string { return filepath.Join(d.Name(), name) }

func (d diskDirectory) list() ([]string, error) {
	entries, err := os.ReadDir(d.Name())
	names := make([]string, len(entries))
	for i, entry := range entries {
		names[i] = entry.Name()
	}
	return names, err
}

func (d diskDirectory) open(name string) (file, int64, error) {
	f, err := os.OpenFile(d.path(name), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, 0, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, 0, errors.Join(err, f.Close())
	}
	return diskFile{f}, info.Size(), nil
}

func (d diskDirectory) rename(from, to string) error { return os.Rename(d.path(from), d.path(to)) }

func (d diskDirectory) remove(name string) error { return os.Remove(d.path(name)) }

func (d diskDirectory) sync() error { return d.Sync() }

type diskFile struct{ *os.File }

func (f diskFile) sync() error {
	fault.BeforeSync()
	return syncData(f.File)
}
