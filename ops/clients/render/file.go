package render

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
)

const (
	// linksMax is the longest chain of symbolic links that is followed.
	linksMax = 40
	// stagedInfix separates the file name from the process ID in the name of a staged file.
	stagedInfix = ".flotilla-"
	// formerSuffix follows the process ID in the name of the backup copy, which is restored if the reload fails.
	formerSuffix = "-former"
	modeBits     = fs.ModePerm | fs.ModeSetuid | fs.ModeSetgid | fs.ModeSticky
)

// resolve follows symbolic links and returns the absolute path of the target, which need not exist. Replacing the target, rather
// than the link, keeps the link intact.
func resolve(path string) (string, error) {
	for range linksMax {
		parent, name := filepath.Split(path) // do not clean the path: ".." after a link means the parent of the link's target
		dir, err := filepath.EvalSymlinks(parent + ".")
		if err == nil {
			dir, err = filepath.Abs(dir)
		}
		if err != nil {
			return "", fmt.Errorf("find the directory of %s: %w", path, err)
		}

		path = filepath.Join(dir, name)
		info, err := os.Lstat(path)
		switch {
		case errors.Is(err, fs.ErrNotExist), err == nil && info.Mode().IsRegular():
			return path, nil
		case err != nil:
			return "", err
		case info.Mode()&fs.ModeSymlink == 0:
			return "", fmt.Errorf("%s is not a regular file", path)
		}

		if path, err = os.Readlink(path); err != nil {
			return "", err
		}
		if !filepath.IsAbs(path) {
			path = dir + string(filepath.Separator) + path
		}
	}
	return "", fmt.Errorf("%s: too many symbolic links", path)
}

// readOld returns the current content of a file that is about to be replaced.
func readOld(path string) (content []byte, exists bool, err error) {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil, false, nil
	case err != nil:
		return nil, false, err
	case info.Size() > outputBytesMax:
		return nil, false, fmt.Errorf("the existing file is larger than the %d MiB output limit: remove it if the path is correct", outputBytesMax>>20)
	}
	content, err = os.ReadFile(path)
	return content, true, err
}

// beside returns the path of a hidden file in the same directory as path. The file is hidden so that an application does not load
// it through an include pattern such as conf.d/*.conf or sites-enabled/*.
func beside(path, suffix string) string {
	return filepath.Join(filepath.Dir(path), "."+filepath.Base(path)+suffix)
}

// A Staged is the next version of a file, stored as a temporary file in the same directory.
type Staged struct {
	// Path is the location of the temporary file until Commit.
	Path   string
	target string
}

// Stage writes the next version of a file, with the same owner as the existing file. A mode of 0 keeps the existing mode, or uses
// 0644 less the umask for a new file. The path must not be a symbolic link. Always call Discard afterwards.
func Stage(path string, content []byte, mode fs.FileMode) (*Staged, error) {
	return stage(path, "", content, mode)
}

// stage is like Stage, but adds a suffix to the temporary file's name, so that a file can have two staged versions.
func stage(path, suffix string, content []byte, mode fs.FileMode) (*Staged, error) {
	old, err := os.Stat(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	if mode == 0 && old != nil {
		mode = old.Mode() & modeBits
	}
	first := fs.FileMode(0o600) // keep the file private until its owner is set
	if mode == 0 && old == nil {
		first = 0o644
	}
	s := &Staged{Path: beside(path, stagedInfix+strconv.Itoa(os.Getpid())+suffix), target: path}
	s.Discard() // an earlier process with the same ID may have left this file behind
	file, err := os.OpenFile(s.Path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, first)
	if err != nil {
		return nil, fmt.Errorf("write to its directory: %w", err)
	}
	if err := fsync.Close(file, fill(file, content, old, mode)); err != nil {
		s.Discard()
		return nil, err
	}
	return s, nil
}

func fill(file *os.File, content []byte, old fs.FileInfo, mode fs.FileMode) error {
	if _, err := file.Write(content); err != nil {
		return err
	}
	if old != nil {
		if err := keepOwner(file, old); err != nil {
			return err
		}
	}
	if mode != 0 {
		return file.Chmod(mode)
	}
	return nil
}

func keepOwner(file *os.File, old fs.FileInfo) error {
	info, err := file.Stat()
	if err != nil {
		return err
	}
	is, _ := info.Sys().(*syscall.Stat_t)
	was, _ := old.Sys().(*syscall.Stat_t)
	if is == nil || was == nil || is.Uid == was.Uid && is.Gid == was.Gid {
		return nil
	}
	if err := file.Chown(int(was.Uid), int(was.Gid)); err != nil {
		return fmt.Errorf("preserve its owner %d:%d, which requires running as that user or as root: %w", was.Uid, was.Gid, err)
	}
	return nil
}

// Commit atomically replaces the file with the new version (W2).
func (s *Staged) Commit() error {
	err := fsync.Rename(s.Path, s.target)
	if !errors.As(err, new(*os.LinkError)) {
		return nil // the file is replaced, so the reload must follow even if the directory could not be synced
	}
	if errors.Is(err, syscall.EBUSY) {
		return fmt.Errorf("a mounted file cannot be replaced, so mount its directory instead: %w", err)
	}
	return err
}

// Discard removes the new version, unless it was committed.
func (s *Staged) Discard() { _ = os.Remove(s.Path) }

// removeAbandoned removes staged versions of a file that were left behind by processes that no longer exist.
func removeAbandoned(path string) {
	entries, _ := os.ReadDir(filepath.Dir(path)) // ignore errors, since leftover files are harmless
	for _, entry := range entries {
		number, ok := strings.CutPrefix(strings.TrimSuffix(entry.Name(), formerSuffix), filepath.Base(beside(path, stagedInfix)))
		if pid, err := strconv.Atoi(number); ok && err == nil && pid > 0 && errors.Is(syscall.Kill(pid, 0), syscall.ESRCH) {
			_ = os.Remove(filepath.Join(filepath.Dir(path), entry.Name()))
		}
	}
}
