package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/flotillakv/flotilla/internal/fsync"
	"github.com/flotillakv/flotilla/ops/buckets"
)

// A Place keeps files by names such as "folder/file". All that backups need of it is what object storage has too.
type Place interface {
	// Claim takes a folder for a new backup, and returns false if it is another one's.
	Claim(ctx context.Context, folder string) (bool, error)
	// Write writes a file, all of it or nothing.
	Write(ctx context.Context, name string, data []byte) error
	// Read reads a file. Its error is fs.ErrNotExist if there is none.
	Read(ctx context.Context, name string) ([]byte, error)
	// Folders lists the folders that have files.
	Folders(ctx context.Context) ([]string, error)
	// Written is when a file of a folder was last written.
	Written(ctx context.Context, folder string) (time.Time, error)
	// LockedUntil is until when a folder cannot be removed; the zero time if it has no lock.
	LockedUntil(ctx context.Context, folder string) (time.Time, error)
	// Remove removes a folder with its files, the manifest first: what is left if it fails is none (F1). One that is not
	// there is no error.
	Remove(ctx context.Context, folder string) error
}

// OpenPlace opens the place at an address. A bucket has to be there, and a directory is made with the first file.
func OpenPlace(ctx context.Context, a Address) (Place, error) {
	if a.bucket.Host == "" {
		return Dir(a.dir), nil
	}
	objects, err := buckets.Open(ctx, &url.URL{Scheme: a.bucket.Scheme, Host: a.bucket.Host, RawQuery: a.bucket.RawQuery})
	if err != nil {
		return nil, fmt.Errorf("use %s: %w", a, err)
	}
	return &bucket{address: a, objects: objects, patience: patience{tries: 6, pause: time.Second, quiet: time.Minute}}, nil
}

// Dir is a directory of this machine. It is made with the first file.
type Dir string

const (
	dirMode  = 0o700 // the files have all that the namespaces have
	fileMode = 0o600
)

// Claim implements Place.
func (d Dir) Claim(_ context.Context, folder string) (bool, error) {
	path := filepath.Join(string(d), folder)
	err := makeParent(path)
	if err == nil {
		err = makeDir(path)
	}
	if errors.Is(err, fs.ErrExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("make a directory for a backup: %w", advised(err))
	}
	return true, nil
}

// Write implements Place.
func (d Dir) Write(_ context.Context, name string, data []byte) (err error) {
	path := filepath.Join(string(d), filepath.FromSlash(name))
	if err := makeDirs(filepath.Dir(path)); err != nil {
		return fmt.Errorf("make a directory for a backup: %w", advised(err))
	}
	temporary := path + ".tmp"
	file, err := os.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, fileMode)
	if err != nil {
		return fmt.Errorf("write a file of a backup: %w", advised(err))
	}
	_, err = file.Write(data)
	if err == nil {
		err = fsync.File(file)
	}
	if err = errors.Join(err, file.Close()); err == nil {
		err = os.Rename(temporary, path)
	}
	if err != nil {
		return fmt.Errorf("write a file of a backup: %w", errors.Join(advised(err), os.Remove(temporary)))
	}
	if err := syncDir(filepath.Dir(path)); err != nil {
		return errors.Join(err, os.Remove(path)) // F2
	}
	return nil
}

// makeDirs creates a directory and its parents durably, unless it exists.
func makeDirs(path string) error {
	info, err := os.Stat(path)
	if err == nil && !info.IsDir() {
		return &fs.PathError{Op: "mkdir", Path: path, Err: syscall.ENOTDIR}
	}
	if !errors.Is(err, fs.ErrNotExist) || filepath.Dir(path) == path {
		return err
	}
	if err := makeParent(path); err != nil {
		return err
	}
	if err := makeDir(path); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

// makeParent makes sure that the parent of path exists durably. The process that created it may have been killed before its sync.
func makeParent(path string) error {
	if err := makeDirs(filepath.Dir(path)); err != nil {
		return err
	}
	return syncName(filepath.Dir(path))
}

// syncName makes a directory's own name durable, unless its parent is unreadable or read-only.
func syncName(path string) error {
	if err := syncDir(filepath.Dir(path)); !errors.Is(err, fs.ErrPermission) && !errors.Is(err, syscall.EROFS) {
		return err
	}
	return nil
}

// makeDir creates a directory durably. Its error is fs.ErrExist if the directory exists.
func makeDir(path string) error {
	if err := os.Mkdir(path, dirMode); err != nil {
		return err
	}
	if err := syncName(path); err != nil {
		_ = os.Remove(path) // F2; its error could be mistaken for fs.ErrExist
		return err
	}
	return nil
}

// advised adds to an error of the file system what people can do about it.
func advised(err error) error {
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return fmt.Errorf("%w: make room there, or name another place", err)
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return fmt.Errorf("%w: let this user in there, or name another place", err)
	default:
		return err
	}
}

// syncDir makes the names of a directory's files durable, where there is such a thing.
func syncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("make a backup durable: %w", err)
	}
	err = fsync.File(dir)
	for _, unsupported := range []error{errors.ErrUnsupported, syscall.EINVAL, syscall.EBADF, fs.ErrPermission} {
		if errors.Is(err, unsupported) { // some network file systems, and Windows
			err = nil
		}
	}
	if err := errors.Join(err, dir.Close()); err != nil {
		return fmt.Errorf("make a backup durable: %w", advised(err))
	}
	return nil
}

// Read implements Place.
func (d Dir) Read(_ context.Context, name string) ([]byte, error) {
	data, err := os.ReadFile(filepath.Join(string(d), filepath.FromSlash(name)))
	return data, advised(err)
}

// Written implements Place.
func (d Dir) Written(_ context.Context, folder string) (last time.Time, err error) {
	path := filepath.Join(string(d), folder)
	entries, err := os.ReadDir(path)
	if info, err := os.Stat(path); err == nil && len(entries) == 0 { // it has been claimed
		last = info.ModTime()
	}
	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.ModTime().After(last) { // else it is gone, or has another name now
			last = info.ModTime()
		}
	}
	return last, err
}

// Remove implements Place.
func (d Dir) Remove(_ context.Context, folder string) error {
	path := filepath.Join(string(d), folder)
	err := os.Remove(filepath.Join(path, manifestName))
	if err == nil {
		err = syncDir(path) // or a crash could leave the manifest without its parts
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("delete a backup: %w", advised(err))
	}
	return advised(os.RemoveAll(path))
}

// Folders implements Place.
func (d Dir) Folders(context.Context) (list []string, err error) {
	entries, err := os.ReadDir(string(d))
	for _, e := range entries {
		if e.IsDir() {
			list = append(list, e.Name())
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("there is no directory %s: %w", string(d), err)
	}
	return list, advised(err)
}
