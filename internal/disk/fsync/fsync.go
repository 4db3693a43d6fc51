// Package fsync writes files and directories durably.
//
// [WriteFile], [WriteShared], [Commit], [Remove], [Mkdir] and [MkdirAll] give the same guarantee:
//
//   - After success, the change survives a power failure.
//   - After an error or a crash, the path has either its old content or all of the new content.
//   - A creation or removal that could not be synced is undone. After a failed fsync, Linux keeps showing the
//     change, and a second fsync succeeds without writing it. A retry would otherwise trust what it finds.
//     A replacement cannot be undone, so the caller must repeat it even if it reads the new content.
//
// On a file system that cannot sync directories, such as some network file systems, names are only as durable
// as that file system makes them. The other functions are single steps, for callers that must act between them.
package fsync

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
)

// TempSuffix ends the temporary names that WriteFile and Remove use.
const TempSuffix = ".tmp"

// WriteFile creates or replaces a file, with mode 0600. It replaces a symbolic link instead of following it.
// The caller must be the only writer: the temporary name is fixed, so that crashes do not accumulate files.
func WriteFile(path string, data []byte) error {
	if err := Overwrite(path+TempSuffix, data); err != nil {
		_ = syscall.Unlink(path + TempSuffix) // it may not exist
		return err
	}
	return Commit(path+TempSuffix, path)
}

// WriteShared is WriteFile for a file that several processes may write at once. The umask does not apply to mode.
func WriteShared(path string, data []byte, mode fs.FileMode) error {
	file, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*.new")
	if err != nil {
		return err
	}
	if _, err = file.Write(data); err == nil && mode != 0o600 { // not every file system supports chmod
		err = file.Chmod(mode)
	}
	if err := Close(file, err); err != nil {
		return errors.Join(err, os.Remove(file.Name()))
	}
	return Commit(file.Name(), path)
}

// Commit moves a synced temporary file to a path in the same directory, or removes it if that fails.
func Commit(temporary, path string) error {
	_, before := os.Lstat(path)
	err := Rename(temporary, path)
	switch {
	case errors.As(err, new(*os.LinkError)):
		return errors.Join(err, os.Remove(temporary))
	case err != nil && errors.Is(before, fs.ErrNotExist):
		return errors.Join(err, os.Remove(path))
	default:
		return err
	}
}

// Remove removes a file. It returns fs.ErrNotExist if there is none.
func Remove(path string) error {
	if err := os.Rename(path, path+TempSuffix); err != nil {
		return err
	}
	if err := Dir(filepath.Dir(path)); err != nil {
		return errors.Join(err, Rename(path+TempSuffix, path))
	}
	return os.Remove(path + TempSuffix)
}

// Mkdir creates a directory with mode 0700, or returns fs.ErrExist. An unreadable parent is not synced.
func Mkdir(path string) error {
	if err := os.Mkdir(path, 0o700); err != nil {
		return err
	}
	err := syncParent(path)
	if err != nil {
		_ = os.Remove(path) // its error could be mistaken for fs.ErrExist
	}
	return err
}

// MkdirAll is like Mkdir, but creates missing parents and accepts an existing directory.
func MkdirAll(path string) error {
	info, err := os.Stat(path)
	switch parent := filepath.Dir(path); {
	case errors.Is(err, fs.ErrNotExist) && parent != path:
		if err := MkdirAll(parent); err != nil {
			return err
		}
		if err := Mkdir(path); !errors.Is(err, fs.ErrExist) {
			return err
		}
	case err != nil:
		return err
	case !info.IsDir():
		return &fs.PathError{Op: "mkdir", Path: path, Err: fmt.Errorf("is %w", syscall.ENOTDIR)}
	}
	return syncParent(path) // the process that created it may have been killed before its sync
}

// Overwrite writes a file in place and syncs its content. A new file gets mode 0600.
func Overwrite(path string, data []byte) error {
	file, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	return Close(file, writeInSlices(file, data))
}

// sliceBytes is the amount of data that writeInSlices sends to the disk at once.
const sliceBytes = 256 << 10

// writeInSlices writes to an empty file, and waits for the disk after each slice but the last. Otherwise, the final sync of a
// large file, such as a part of a backup, would fill the disk's queue, and the syncs of a Raft log on that disk would wait.
func writeInSlices(file *os.File, data []byte) error {
	for offset := int64(0); len(data) > sliceBytes; data, offset = data[sliceBytes:], offset+sliceBytes {
		if _, err := file.Write(data[:sliceBytes]); err != nil {
			return err
		}
		if err := writeBack(file, offset, sliceBytes); err != nil {
			return err
		}
	}
	_, err := file.Write(data)
	return err
}

// Close syncs and closes a file. err is the result of writing it: if that failed, Close skips the sync and returns err.
func Close(file *os.File, err error) error {
	if err == nil {
		err = syncFile(file)
	}
	return errors.Join(err, file.Close())
}

// Rename renames within a directory and syncs it. Unless the error is an *os.LinkError, the rename has happened.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return Dir(filepath.Dir(to))
}

// Dir makes the names in a directory durable, if the file system supports that.
func Dir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return ignore(Close(dir, nil), errors.ErrUnsupported, syscall.EINVAL, syscall.EBADF, fs.ErrPermission)
}

// A Handle is an open directory of an injected file system.
type Handle interface {
	Sync() error
	Close() error
}

// DirWith is Dir for the injected file system of the store and the Raft log, which must support directory syncs.
func DirWith[H Handle](openDir func(string) (H, error), path string) error {
	dir, err := openDir(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// IsUnreadable reports whether a failed read means that the file is damaged, such as by a bad sector.
func IsUnreadable(err error) bool {
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EBADMSG)
}

var replacement atomic.Pointer[func(*os.File) error] //nolint:gochecknoglobals // it stands for a system call

// Replace makes this package call sync instead of (*os.File).Sync until undo is called. Tests use it to simulate a disk.
func Replace(sync func(*os.File) error) (undo func()) {
	before := replacement.Swap(&sync)
	return func() { replacement.Store(before) }
}

func syncFile(file *os.File) error {
	if sync := replacement.Load(); sync != nil {
		return (*sync)(file)
	}
	return file.Sync()
}

// syncParent makes a directory's own name durable, unless its parent is unreadable or read-only.
func syncParent(path string) error {
	return ignore(Dir(filepath.Dir(path)), fs.ErrPermission, syscall.EROFS)
}

func ignore(err error, targets ...error) error {
	if slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) }) {
		return nil
	}
	return err
}
