package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"time"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
	"github.com/flotillakv/flotilla/ops/data/buckets"
)

// A Place is a backup location. It stores files named "folder/file", and needs only object storage semantics.
type Place interface {
	// Claim reserves a folder for a new backup. It returns false if the folder is taken.
	Claim(ctx context.Context, folder string) (bool, error)
	// Write writes a file atomically.
	Write(ctx context.Context, name string, data []byte) error
	// Read reads a file, or returns fs.ErrNotExist.
	Read(ctx context.Context, name string) ([]byte, error)
	// Folders lists the folders that contain files.
	Folders(ctx context.Context) ([]string, error)
	// Written returns the time of the last write to a folder.
	Written(ctx context.Context, folder string) (time.Time, error)
	// LockedUntil returns when a folder's lock expires, or the zero time if it has no lock.
	LockedUntil(ctx context.Context, folder string) (time.Time, error)
	// Remove deletes a folder if it exists. It deletes the manifest first, so that a partly deleted folder is not
	// mistaken for a backup (F1).
	Remove(ctx context.Context, folder string) error

	// check returns a *DamagedError for the first damaged file. It does not read all of them.
	check(ctx context.Context, files []partOf) error
	// scan is like Folders, and reports for each folder whether it has archived files.
	scan(ctx context.Context) (archived map[string]bool, err error)
	// syncFolder makes a folder's list of files durable.
	syncFolder(folder string) error
	// writeTimes returns when the files of a folder were written.
	writeTimes(ctx context.Context, folder string) ([]time.Time, error)
}

// OpenPlace opens a backup location. A bucket must exist, but a directory is created on the first write.
func OpenPlace(ctx context.Context, a Address) (Place, error) {
	if a.bucket.Host == "" {
		return Dir(a.dir), nil
	}
	objects, err := buckets.Open(ctx, &url.URL{Scheme: a.bucket.Scheme, Host: a.bucket.Host, RawQuery: a.bucket.RawQuery})
	if err != nil {
		return nil, fmt.Errorf("open %s: %w", a, err)
	}
	return &bucket{address: a, objects: objects, tries: 6, pause: time.Second, quiet: time.Minute}, nil
}

// Dir is a Place in a local directory, which is created on the first write.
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
		return false, fmt.Errorf("create the backup directory: %w", withAdvice(err))
	}
	return true, nil
}

// Write implements Place.
func (d Dir) Write(_ context.Context, name string, data []byte) (err error) {
	path := filepath.Join(string(d), filepath.FromSlash(name))
	if info, err := os.Stat(filepath.Dir(path)); err != nil || !info.IsDir() { // Claim has synced an existing folder
		if err := fsync.MkdirAll(filepath.Dir(path)); err != nil {
			return fmt.Errorf("create the backup directory: %w", withAdvice(err))
		}
	}
	if err := fsync.WriteFile(path, data); err != nil { // F2
		return fmt.Errorf("write a backup file: %w", withAdvice(err))
	}
	return nil
}

// withAdvice adds a suggested fix to a file system error.
func withAdvice(err error) error {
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
	return data, withAdvice(err)
}

// Written implements Place.
func (d Dir) Written(ctx context.Context, folder string) (last time.Time, err error) {
	times, err := d.writeTimes(ctx, folder)
	return slices.MaxFunc(append(times, time.Time{}), time.Time.Compare), err
}

func (d Dir) writeTimes(_ context.Context, folder string) (times []time.Time, err error) {
	path := filepath.Join(string(d), folder)
	entries, err := os.ReadDir(path)
	for _, e := range entries {
		if info, err := e.Info(); err == nil { // skip deleted and renamed files
			times = append(times, info.ModTime())
		}
	}
	if info, err := os.Stat(path); err == nil && len(times) == 0 { // claimed, but still empty
		times = append(times, info.ModTime())
	}
	return times, err
}

// Remove implements Place.
func (d Dir) Remove(_ context.Context, folder string) error {
	path := filepath.Join(string(d), folder)
	err := os.Remove(filepath.Join(path, manifestName))
	if err == nil {
		err = fsync.Dir(path) // or a crash could leave the manifest without its parts
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("delete a backup: %w", withAdvice(err))
	}
	return withAdvice(os.RemoveAll(path))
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
	return list, withAdvice(err)
}
