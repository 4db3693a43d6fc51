package fsync

import (
	"errors"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"
)

// writeBack sends a range of a file to the disk and waits for it, without making it durable. An error must not be ignored,
// because the kernel would not report it again when the file is synced.
func writeBack(file *os.File, offset, bytes int64) error {
	err := unix.SyncFileRange(int(file.Fd()), offset, bytes, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT)
	// Some sandboxes and file types do not support or permit the call.
	if ignore(err, errors.ErrUnsupported, unix.EINVAL, unix.ESPIPE, unix.EPERM, unix.EINTR) != nil {
		return &fs.PathError{Op: "write", Path: file.Name(), Err: err}
	}
	return nil
}
