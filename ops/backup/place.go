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
		return nil, fmt.Errorf("open %s: %w", a, err)
	}
	return &bucket{address: a, objects: objects, patience: patience{tries: 6, pause: time.Second, quiet: time.Minute}}, nil
}

// Dir is a directory of this machine. It is made with the first file.
type Dir string

// Claim implements Place.
func (d Dir) Claim(_ context.Context, folder string) (bool, error) {
	path := filepath.Join(string(d), folder)
	err := fsync.MkdirAll(filepath.Dir(path))
	if err == nil {
		err = fsync.Mkdir(path)
	}
	if errors.Is(err, fs.ErrExist) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("create the backup directory: %w", advised(err))
	}
	return true, nil
}

// Write implements Place.
func (d Dir) Write(_ context.Context, name string, data []byte) (err error) {
	path := filepath.Join(string(d), filepath.FromSlash(name))
	if info, err := os.Stat(filepath.Dir(path)); err != nil || !info.IsDir() { // Claim has synced an existing folder
		if err := fsync.MkdirAll(filepath.Dir(path)); err != nil {
			return fmt.Errorf("create the backup directory: %w", advised(err))
		}
	}
	if err := fsync.WriteFile(path, data); err != nil { // F2
		return fmt.Errorf("write a backup file: %w", advised(err))
	}
	return nil
}

// advised adds to an error of the file system what people can do about it.
func advised(err error) error {
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return fmt.Errorf("%w: free up space, or use another location", err)
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return fmt.Errorf("%w: give this user access, or use another location", err)
	default:
		return err
	}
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
		err = fsync.Dir(path) // or a crash could leave the manifest without its parts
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
		return nil, fmt.Errorf("directory %s does not exist: %w", string(d), err)
	}
	return list, advised(err)
}
