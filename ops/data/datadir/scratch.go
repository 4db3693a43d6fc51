package datadir

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// scratchName is the directory of a Scratch. If its process is killed, the next Open or NewScratch removes it.
const scratchName = "recover.tmp"

// A Scratch is a temporary copy of a data directory, which can be opened and changed without changing the original.
// The original stays locked until Close.
type Scratch struct {
	// Path and Original are the absolute paths of the copy and of the data directory.
	Path, Original string
	lock           *os.File
}

// NewScratch copies a data directory, or returns a *LockedError. The copy is inside the original, where it has the same
// protection. If that is read-only or full, the copy is in the system's temporary directory.
func NewScratch(path string) (_ *Scratch, err error) {
	s := &Scratch{}
	if s.Original, err = filepath.Abs(path); err != nil {
		return nil, fmt.Errorf("open the data directory: %w", err)
	}
	if s.lock, err = lockFile(s.Original, os.O_RDONLY); err != nil && !errors.Is(err, fs.ErrNotExist) { // a holder creates the file
		return nil, err
	}
	s.Path = filepath.Join(s.Original, scratchName)
	_ = os.RemoveAll(s.Path) // Mkdir reports a leftover copy
	if err = os.Mkdir(s.Path, 0o700); err == nil {
		err = s.fill()
	}
	if errors.Is(err, syscall.EROFS) || errors.Is(err, syscall.ENOSPC) || errors.Is(err, fs.ErrPermission) {
		_ = os.RemoveAll(s.Path) // otherwise, the next Open removes it
		if s.Path, err = os.MkdirTemp("", "flotilla-"); err == nil {
			err = s.fill()
		}
	}
	if err != nil {
		return nil, fmt.Errorf("make a temporary copy of the data directory: %w", errors.Join(err, s.Close()))
	}
	return s, nil
}

// Close removes the copy, and unlocks the original.
func (s *Scratch) Close() error {
	err := os.RemoveAll(s.Path)
	if s.lock != nil {
		err = errors.Join(err, unlock(s.lock))
	}
	return err
}

func (s *Scratch) fill() error {
	for _, name := range ownNames() {
		for _, file := range []string{name, name + copySuffix} {
			if err := copyTree(filepath.Join(s.Original, file), filepath.Join(s.Path, file)); err != nil {
				return err
			}
		}
	}
	return nil
}

// copyTree copies a file or a directory, if it exists. It follows symbolic links, so that no write can pass through them.
// Tables and snapshots hold most of the data and are never changed in place, so it only links to them.
func copyTree(from, to string) error {
	info, err := os.Stat(from)
	switch {
	case errors.Is(err, fs.ErrNotExist), filepath.Base(from) == "lost+found":
		return nil
	case err != nil:
		return err
	case slices.Contains([]string{".sst", ".blob", ".gbsnap"}, filepath.Ext(from)):
		return os.Symlink(from, to)
	case !info.IsDir():
		return copyFile(from, to)
	}
	entries, err := os.ReadDir(from)
	if err := errors.Join(err, os.Mkdir(to, 0o700)); err != nil {
		return err
	}
	for _, e := range entries {
		if err := copyTree(filepath.Join(from, e.Name()), filepath.Join(to, e.Name())); err != nil {
			return err
		}
	}
	return nil
}

func copyFile(from, to string) error {
	source, err := os.Open(from)
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(target, source)
	return errors.Join(err, target.Close())
}
