// Package failstop ends the process when the disk fails a write or a sync.
//
// After such a failure nobody knows what is on the disk, so a node must acknowledge nothing more. dragonboat and Pebble would
// panic. An orderly stop is not possible either, because it writes. The next start recovers as it does after any crash.
package failstop

import (
	"errors"
	"fmt"
	"os"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// An ExitFunc ends the process. In a test that shares the process it returns instead, once the node can no longer affect the
// network or the disk. The caller then repeats what failed, so that the node can shut down.
type ExitFunc func(error)

// Exit is the ExitFunc of a real process.
func Exit(err error) {
	time.AfterFunc(time.Second, func() { os.Exit(1) }) // nobody may be reading standard error
	fmt.Fprintln(os.Stderr, "flotilla:", err)
	os.Exit(1)
}

// Explain returns the error with the next step if it is a failure of the disk, and otherwise nil.
func Explain(err error) error {
	const kept = "and start the node again. Acknowledged writes were synced before the failure"
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return fmt.Errorf("the disk is full: %w. Free some space %s", err, kept)
	case errors.Is(err, syscall.EIO), errors.Is(err, syscall.EROFS):
		return fmt.Errorf("the disk has failed: %w. Check the disk %s", err, kept)
	default:
		return nil
	}
}

// FS is a file system that calls Exit instead of returning a failure of the disk. Reads are not affected.
type FS struct {
	vfs.FS
	Exit ExitFunc
	// Except, if set, selects created files whose writer handles errors itself.
	Except func(name string) bool
}

// exits calls Exit if an error is a failure of the disk, and reports whether it did.
func (f *FS) exits(op, name string, err error) bool {
	errno, ok := errors.AsType[syscall.Errno](err)
	if !ok {
		return false
	}
	explained := Explain(&os.PathError{Op: op, Path: name, Err: errno}) // not every error has the path
	if explained != nil {
		f.Exit(explained)
	}
	return explained != nil
}

func (f *FS) must(op, name string, do func() error) error {
	if err := do(); !f.exits(op, name, err) {
		return err
	}
	return do()
}

func (f *FS) open(name string, open func() (vfs.File, error)) (vfs.File, error) {
	opened, err := open()
	if f.exits("open", name, err) {
		opened, err = open()
	}
	if err != nil {
		return nil, err
	}
	return &file{opened, name, f}, nil
}

// Create implements vfs.FS.
func (f *FS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if f.Except != nil && f.Except(name) {
		return f.FS.Create(name, category)
	}
	return f.open(name, func() (vfs.File, error) { return f.FS.Create(name, category) })
}

// OpenReadWrite implements vfs.FS.
func (f *FS) OpenReadWrite(name string, category vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return f.open(name, func() (vfs.File, error) { return f.FS.OpenReadWrite(name, category, opts...) })
}

// OpenDir implements vfs.FS.
func (f *FS) OpenDir(name string) (vfs.File, error) {
	return f.open(name, func() (vfs.File, error) { return f.FS.OpenDir(name) })
}

// MkdirAll implements vfs.FS.
func (f *FS) MkdirAll(dir string, perm os.FileMode) error {
	return f.must("mkdir", dir, func() error { return f.FS.MkdirAll(dir, perm) })
}

// Rename implements vfs.FS.
func (f *FS) Rename(from, to string) error {
	return f.must("rename", from, func() error { return f.FS.Rename(from, to) })
}

// Remove implements vfs.FS.
func (f *FS) Remove(name string) error {
	return f.must("remove", name, func() error { return f.FS.Remove(name) })
}

// RemoveAll implements vfs.FS.
func (f *FS) RemoveAll(name string) error {
	return f.must("remove", name, func() error { return f.FS.RemoveAll(name) })
}

// Unwrap implements vfs.FS.
func (f *FS) Unwrap() vfs.FS { return f.FS }

type file struct {
	vfs.File
	name string
	fs   *FS
}

// Write implements vfs.File.
func (f *file) Write(b []byte) (written int, err error) {
	err = f.fs.must("write", f.name, func() error {
		n, err := f.File.Write(b[written:])
		written += n
		return err
	})
	return written, err
}

// WriteAt implements vfs.File.
func (f *file) WriteAt(b []byte, offset int64) (int, error) {
	if n, err := f.File.WriteAt(b, offset); !f.fs.exits("write", f.name, err) {
		return n, err
	}
	return f.File.WriteAt(b, offset)
}

// Sync implements vfs.File.
func (f *file) Sync() error { return f.fs.must("sync", f.name, f.File.Sync) }

// SyncData implements vfs.File.
func (f *file) SyncData() error { return f.fs.must("sync", f.name, f.File.SyncData) }

// SyncTo implements vfs.File.
func (f *file) SyncTo(length int64) (bool, error) {
	if full, err := f.File.SyncTo(length); !f.fs.exits("sync", f.name, err) {
		return full, err
	}
	return f.File.SyncTo(length)
}
