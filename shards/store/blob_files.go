package store

import (
	"fmt"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// blobFiles is the file system of Pebble's part of a store. Pebble tries again when it could not write a table. When it
// could not end a file of values it panics, and files of which it wrote a part stay until it is opened again. So the
// first such failure ends the database, as one of the manifest does: nothing is lost that the Raft log does not have.
type blobFiles struct {
	vfs.FS
	fail func(error)
}

// blobSuffix ends the names of files of values.
const blobSuffix = ".blob"

// Create implements vfs.FS.
func (f *blobFiles) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, category)
	if err != nil || !strings.HasSuffix(name, blobSuffix) {
		return file, err
	}
	return &blobWriter{file, f.PathBase(name), f.fail}, nil
}

// Unwrap implements vfs.FS.
func (f *blobFiles) Unwrap() vfs.FS { return f.FS }

type blobWriter struct {
	vfs.File
	name string
	fail func(error)
}

// check returns only if there is no error: Pebble must not go on with one.
func (f *blobWriter) check(err error) error {
	if err != nil {
		f.fail(&FatalError{Reason: fmt.Sprintf("write the values in %s: %v", f.name, err)})
		select {}
	}
	return nil
}

// Write implements vfs.File.
func (f *blobWriter) Write(b []byte) (int, error) {
	n, err := f.File.Write(b)
	return n, f.check(err)
}

// SyncTo implements vfs.File.
func (f *blobWriter) SyncTo(length int64) (bool, error) {
	full, err := f.File.SyncTo(length)
	return full, f.check(err)
}

// Sync implements vfs.File.
func (f *blobWriter) Sync() error { return f.check(f.File.Sync()) }

// SyncData implements vfs.File.
func (f *blobWriter) SyncData() error { return f.check(f.File.SyncData()) }

// Close implements vfs.File.
func (f *blobWriter) Close() error { return f.check(f.File.Close()) }
