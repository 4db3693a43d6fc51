package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
)

// Damage returns the first damage that was found since the store was opened, or nil. A damaged store remains usable: a read
// either returns the correct data or fails.
func (s *Store) Damage() *DamagedError {
	if s.intact.Err() == nil {
		return nil
	}
	damage, _ := errors.AsType[*DamagedError](context.Cause(s.intact))
	return damage
}

// Damaged returns a channel that is closed when damage is first found in the store's files.
func (s *Store) Damaged() <-chan struct{} { return s.intact.Done() }

// NoteDamage reports whether an error was caused by damaged files, and records the damage if so. Code that reads from the
// store must pass its errors to NoteDamage, because Pebble does not notify its event listener of the damage that checkedFiles
// finds.
func (s *Store) NoteDamage(err error) bool {
	damage := s.asDamage(err)
	if damage != nil {
		s.markDamaged(damage)
	}
	return damage != nil
}

// NoteDamage calls Store.NoteDamage on the shard's store.
func (sh *Shard) NoteDamage(err error) bool { return sh.store.NoteDamage(err) }

// NoteDamage calls Store.NoteDamage on the view's store.
func (v *View) NoteDamage(err error) bool { return v.shard.NoteDamage(err) }

const reasonCorruptBlock = "a block is corrupt"

// asDamage returns the damage that caused an error, or nil.
func (s *Store) asDamage(err error) *DamagedError {
	if damage, ok := errors.AsType[*DamagedError](err); ok || err == nil || !pebble.IsCorruptionError(err) {
		return damage
	}
	file := s.path("")
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		file = info.Path
	}
	return &DamagedError{File: file, Reason: reasonCorruptBlock}
}

// stallMargin is a number of L0 sublevels. A damaged store starts to reject writes when it is this many sublevels away from the
// threshold at which Pebble blocks all writes. The margin leaves space for the flushes that are already in progress.
const stallMargin = 6

// checkWritable returns an error if the store must reject writes because of damage. Damage can keep compactions from finishing,
// and L0 then grows until Pebble would block all writes forever. Shortly before that point, checkWritable returns the
// *DamagedError.
func (s *Store) checkWritable() error {
	if damage := s.Damage(); damage != nil && len(s.db.DebugCurrentVersion().L0SublevelFiles) >= s.opts.L0StopWritesThreshold-stallMargin {
		return damage
	}
	return nil
}

// path returns the path of one of the database's files.
func (s *Store) path(name string) string { return s.cfg.FS.PathJoin(s.cfg.Dir, databaseName, name) }

// rewriteGuard is a file system that verifies a blob file before Pebble rewrites it. A rewrite first creates its output file, and
// then reads its input file. Pebble handles a failure of the first step, but panics if the second step fails. rewriteGuard
// therefore checks the input file when the output file is created, and fails the creation if the input is damaged.
type rewriteGuard struct {
	checkedFiles
	store *Store
}

// Create implements vfs.FS.
func (f rewriteGuard) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if input := f.store.rewriting.Load(); category == rewriteFiles && input != nil {
		if err := f.store.scrubFile(f.store.intact, f.store.cfg.FS, input.DiskFileNum.String()+blobSuffix, input.Size, unpaced); err != nil {
			return nil, err
		}
	}
	return f.FS.Create(name, category)
}

func unpaced(int) error { return nil }

// checkedFiles is a file system that returns a *DamagedError for a data file that is missing, truncated or unreadable.
type checkedFiles struct{ vfs.FS }

// Open implements vfs.FS.
func (f checkedFiles) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.Open(name, opts...)
	if !isDataFile(name) {
		return file, err
	}
	if err != nil {
		return nil, fileError(name, err)
	}
	if !strings.HasSuffix(name, blobSuffix) {
		return checkedFile{file, name}, nil
	}
	blob, err := openBlob(checkedFile{file, name})
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return blob, nil
}

// Unwrap implements vfs.FS.
func (f checkedFiles) Unwrap() vfs.FS { return f.FS }

type checkedFile struct {
	vfs.File
	name string
}

// ReadAt implements vfs.File.
func (f checkedFile) ReadAt(b []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(b, offset)
	if n == len(b) {
		return n, nil
	}
	return n, fileError(f.name, err)
}

// fileError converts an error from accessing a file to a *DamagedError if it shows that the file is missing, truncated or
// unreadable. It returns other errors unchanged, such as running out of file descriptors.
func fileError(name string, err error) error {
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return &DamagedError{File: name, Reason: "the file is missing"}
	case errors.Is(err, io.EOF):
		return &DamagedError{File: name, Reason: "the file is truncated"}
	case fsync.IsUnreadable(err):
		return &DamagedError{File: name, Reason: fmt.Sprintf("the disk cannot read it (%v)", err)}
	default:
		return err
	}
}
