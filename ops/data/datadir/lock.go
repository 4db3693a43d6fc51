package datadir

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

const (
	lockName = "LOCK"
	// lockRetryDelay is longer than CheckFree holds the lock.
	lockRetryDelay = 50 * time.Millisecond
)

// CheckFree returns a *LockedError if a process has locked the directory. It does not keep the lock.
func CheckFree(dir string) error {
	path := filepath.Join(dir, lockName)
	file, err := os.Open(path)
	if err != nil {
		return nil // a holder would have created the file
	}
	defer file.Close()
	if err := syscall.Flock(int(file.Fd()), syscall.LOCK_SH|syscall.LOCK_NB); errors.Is(err, syscall.EWOULDBLOCK) {
		return &LockedError{Path: dir, PID: lockHolder(path)}
	}
	return nil
}

// HeldSince returns when the directory was locked, by the file system's clock, or the zero time if it is not locked.
func HeldSince(dir string) time.Time {
	if CheckFree(dir) == nil {
		return time.Time{}
	}
	info, err := os.Stat(filepath.Join(dir, lockName)) // acquireLock writes the file
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// acquireLock locks the directory until the file is closed or the process exits. The PID in the file is informational.
func acquireLock(dir string) (*os.File, error) {
	file, err := lockFile(dir, os.O_RDWR|os.O_CREATE)
	if err != nil {
		return nil, err
	}
	if err := writeHolder(file); err != nil {
		return nil, fmt.Errorf("lock the data directory: %w", errors.Join(err, file.Close()))
	}
	return file, nil
}

// lockFile opens the lock file with the given flags, and locks it.
func lockFile(dir string, flags int) (*os.File, error) {
	path := filepath.Join(dir, lockName)
	file, err := os.OpenFile(path, flags, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock the data directory: %w", err)
	}
	err = syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	if errors.Is(err, syscall.EWOULDBLOCK) {
		<-time.After(lockRetryDelay) // the holder may only be CheckFree
		err = syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
	}
	if err != nil {
		defer file.Close()
		if errors.Is(err, syscall.EWOULDBLOCK) {
			return nil, &LockedError{Path: dir, PID: lockHolder(path)}
		}
		return nil, fmt.Errorf("lock the data directory: %w", err)
	}
	return file, nil
}

func unlock(file *os.File) error {
	// Closing the file is not enough, because a child process shares the lock between fork and exec.
	err := syscall.Flock(int(file.Fd()), syscall.LOCK_UN)
	if err := errors.Join(err, file.Close()); err != nil {
		return fmt.Errorf("unlock the data directory: %w", err)
	}
	return nil
}

func writeHolder(file *os.File) error {
	if err := file.Truncate(0); err != nil {
		return err
	}
	_, err := file.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0)
	return err
}

// lockHolder returns the PID in the lock file, or 0 if it is not written yet.
func lockHolder(path string) int {
	data, err := os.ReadFile(path)
	if err != nil {
		return 0
	}
	pid, err := strconv.Atoi(strings.TrimSpace(string(data)))
	if err != nil {
		return 0
	}
	return pid
}
