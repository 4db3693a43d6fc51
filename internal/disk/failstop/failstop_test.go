package failstop_test

import (
	"errors"
	"io/fs"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/disk/failstop"
	"github.com/flotillakv/flotilla/internal/testkit/simdisk"
)

// The test makes each file operation fail in turn. A disk failure must exit the process, and any other error must be returned
// to the caller.
func TestOnlyDiskFailuresExitTheProcess(t *testing.T) {
	const operations = 9
	for cause, message := range map[syscall.Errno]string{syscall.EIO: "Check the disk", syscall.ENOSPC: "Free some space", syscall.EMFILE: ""} {
		for failing := range operations {
			root, count := t.TempDir(), 0
			disk := simdisk.New(root)
			t.Cleanup(disk.Close)
			require.NoError(t, disk.Boot(nil))
			disk.Inject(func(simdisk.Op) error {
				if count++; count == failing+1 {
					return cause
				}
				return nil
			})
			var exit error
			err := task(&failstop.FS{FS: disk.FS(), Exit: func(err error) { exit = err }}, filepath.Join(root, "dir"))
			if message == "" {
				require.ErrorIs(t, err, cause)
				require.NoError(t, exit)
				continue
			}
			require.NoError(t, err)
			require.ErrorContains(t, exit, root)
			require.ErrorContains(t, exit, message)
		}
	}
}

func task(files vfs.FS, dir string) error {
	if err := files.MkdirAll(dir, fs.ModePerm); err != nil {
		return err
	}
	file, err := files.Create(dir+"/a", vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, written := file.Write([]byte("text"))
	_, overwritten := file.WriteAt([]byte("T"), 0)
	return errors.Join(written, overwritten, file.Sync(), file.SyncData(), file.Close(), files.Rename(dir+"/a", dir+"/b"), files.Remove(dir+"/b"), files.RemoveAll(dir))
}
