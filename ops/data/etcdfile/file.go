package etcdfile

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	bolt "go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"
)

const (
	// A database's size is a multiple of sectorBytes, which makes a trailing checksum detectable.
	sectorBytes = 512
	// lockWait is how long to wait for a file that another process has locked.
	lockWait = 200 * time.Millisecond
	// readBytes is the read size for computing the checksum.
	readBytes = 1 << 20
)

// advice is the suggested fix for an unusable file.
const advice = "take a snapshot with `etcdctl snapshot save FILE`, and use that"

// asSnapshot is the advice for a copy from a member's data directory. Only etcd can replay its WAL. It must be
// started without --force-new-cluster, which discards the end of the WAL.
const asSnapshot = "If etcd is running, " + advice + ". Otherwise, first restart it, or start etcd on a copy of the whole data directory: `etcd --data-dir COPY`"

// File is an open etcd database.
type File struct {
	// Progress receives the completed and total amounts, and their unit. It may be nil.
	Progress func(done, all uint64, what string)

	path string
	// bytes is the database size without the checksum. summed is set if there is a checksum.
	bytes  int64
	summed bool
	taken  time.Time
	db     *bolt.DB
	// keysAtOnce limits the keys held in memory.
	keysAtOnce uint64
}

// An UnusableError explains why a file cannot be imported.
type UnusableError struct {
	// File is its path.
	File string
	// Why describes the problem and suggests a fix.
	Why string
}

func (e *UnusableError) Error() string { return e.File + " " + e.Why }

func (f *File) unusable(format string, args ...any) error {
	return &UnusableError{File: f.path, Why: fmt.Sprintf(format, args...)}
}

func (f *File) damaged(what any) error { return f.unusable("is damaged (%v): %s", what, advice) }

// Open opens a file without scanning it. It returns an *UnusableError if the file is not an etcd database, or
// if etcd has it open.
func Open(path string) (*File, error) {
	f := &File{path: path, keysAtOnce: 2 << 20}
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.IsDir() {
		return nil, f.directory()
	}
	f.bytes, f.taken = info.Size(), info.ModTime()
	if f.bytes%sectorBytes == sha256.Size {
		f.bytes, f.summed = f.bytes-sha256.Size, true
	}
	if f.bytes == 0 {
		return nil, f.unusable("is empty: %s", advice)
	}
	f.db, err = bolt.Open(path, 0, &bolt.Options{ReadOnly: true, Timeout: lockWait})
	switch {
	case errors.Is(err, berrors.ErrTimeout):
		return nil, f.unusable("is in use by another process, such as a running etcd: %s", advice)
	case errors.Is(err, fs.ErrPermission):
		return nil, err
	case err != nil:
		return nil, f.unusable("is not an etcd database (%v): %s", err, advice)
	}
	if err := f.read(f.check); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// directory returns the error for a path that is a directory.
func (f *File) directory() error {
	if _, err := os.Stat(filepath.Join(f.path, "manifest.json")); err == nil {
		return f.unusable("is a Flotilla backup: restore it with `flotilla backup restore`")
	}
	inside := filepath.Join(f.path, "member", "snap", "db")
	if _, err := os.Stat(inside); err == nil {
		return f.unusable("is the data directory of an etcd member. Its database, %s, is not enough, because the latest writes may be only in the WAL. %s",
			inside, asSnapshot)
	}
	return f.unusable("is a directory: specify a snapshot file")
}

// CheckSnapshot returns an *UnusableError if the file has no checksum, and so is a copy of a member's database. Such
// a copy may lack acknowledged writes that are only in the WAL, and is inconsistent if etcd was writing to it.
func (f *File) CheckSnapshot() error {
	if f.summed {
		return nil
	}
	return f.unusable("has no checksum, so it is a copy of a member's database rather than a snapshot, and lacks the writes that are only in the WAL. %s", asSnapshot)
}

// Close closes the file.
func (f *File) Close() error { return f.db.Close() }

// read runs a read transaction. A damaged database can cause panics and memory faults, which become errors.
func (f *File) read(with func(tx *bolt.Tx) error) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if failure := recover(); failure != nil {
			err = f.damaged(failure)
		}
	}()
	return f.db.View(with)
}

// check does a quick test that the file is a complete etcd database.
func (f *File) check(tx *bolt.Tx) error {
	if f.bytes < tx.Size() {
		return f.unusable("is truncated (%d of %d bytes): get another copy", f.bytes, tx.Size())
	}
	if f.bytes%sectorBytes != 0 {
		return f.damaged("unexpected data after the database")
	}
	if tx.Bucket(bucketKey) == nil || tx.Bucket(bucketMeta) == nil {
		return f.unusable("is a database, but not from etcd 3: %s", advice)
	}
	return nil
}

// verify checks the file's trailing checksum.
func (f *File) verify(keepAlive func() error) error {
	if !f.summed {
		return nil
	}
	file, err := os.Open(f.path)
	if err != nil {
		return err
	}
	defer file.Close()
	sum := sha256.New()
	for done := int64(0); done < f.bytes; {
		n, err := io.CopyN(sum, file, min(readBytes, f.bytes-done))
		if err == nil {
			err = keepAlive()
		}
		if err != nil {
			return fmt.Errorf("read a snapshot: %w", err)
		}
		done += n
		f.progress(uint64(done), uint64(f.bytes), "bytes checked")
	}
	var want [sha256.Size]byte
	if _, err := io.ReadFull(file, want[:]); err != nil {
		return fmt.Errorf("read a snapshot: %w", err)
	}
	if !bytes.Equal(sum.Sum(nil), want[:]) {
		return f.damaged("checksum mismatch")
	}
	return nil
}

func (f *File) progress(done, all uint64, what string) {
	if f.Progress != nil {
		f.Progress(done, all, what)
	}
}
