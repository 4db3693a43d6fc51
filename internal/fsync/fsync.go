// Package fsync syncs files that are written through package os, so that tests can simulate a disk beneath them.
package fsync

import (
	"errors"
	"os"
	"sync/atomic"
)

var replacement atomic.Pointer[func(*os.File) error] //nolint:gochecknoglobals // it stands for a system call

// File makes the content of a file, or the names in a directory, durable.
func File(file *os.File) error {
	if sync := replacement.Load(); sync != nil {
		return (*sync)(file)
	}
	return file.Sync()
}

// Dir makes the names in a directory durable.
func Dir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(File(dir), dir.Close())
}

// Replace makes File call sync in the whole process, until undo is called. It is for tests.
func Replace(sync func(*os.File) error) (undo func()) {
	before := replacement.Swap(&sync)
	return func() { replacement.Store(before) }
}
