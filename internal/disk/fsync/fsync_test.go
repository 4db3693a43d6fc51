package fsync_test

import (
	"errors"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
	"github.com/flotillakv/flotilla/internal/testkit/simdisk"
)

// These tests are not parallel because fsync.Replace swaps the sync function for the whole process.

const (
	missing   = "(missing)"
	directory = "(directory)"
)

// A change is a file operation under test, with the state of its path before and after.
type change struct {
	before, after string
	apply         func(path string) error
}

func changes() map[string]change {
	write := func(path string) error { return fsync.WriteFile(path, []byte("new")) }
	writeShared := func(path string) error { return fsync.WriteShared(path, []byte("new"), 0o644) }
	return map[string]change{
		"create":         {missing, "new", write},
		"replace":        {"old", "new", write},
		"create shared":  {missing, "new", writeShared},
		"replace shared": {"old", "new", writeShared},
		"remove":         {"old", missing, fsync.Remove},
		"mkdir":          {missing, directory, fsync.Mkdir},
		"mkdir all":      {missing, directory, fsync.MkdirAll},
	}
}

// boot returns a simulated disk, and a path on it in the given state.
func boot(t *testing.T, state string) (*simdisk.Disk, string) {
	t.Helper()
	root := t.TempDir()
	disk, path := simdisk.New(root), filepath.Join(root, "name")
	if state != missing {
		require.NoError(t, os.WriteFile(path, []byte(state), 0o600))
	}
	t.Cleanup(disk.Close)
	require.NoError(t, disk.Boot(func() {}))
	t.Cleanup(fsync.Replace(func(file *os.File) error {
		if !disk.Holds(file.Name()) {
			return nil
		}
		return disk.Sync(file)
	}))
	return disk, path
}

// atSync arranges for the fault function to be called before the nth sync. It returns a flag that is set once that function has been
// called.
func atSync(disk *simdisk.Disk, n int, fault func() error) *bool {
	reached := false
	disk.Inject(func(simdisk.Op) error {
		if n--; n != 0 {
			return nil
		}
		reached = true
		return fault()
	})
	return &reached
}

func stateOf(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return missing
	case errors.Is(err, syscall.EISDIR):
		return directory
	}
	require.NoError(t, err)
	return string(data)
}

func TestPowerLossLeavesTheOldOrTheNewState(t *testing.T) {
	for name, c := range changes() {
		for seed := range uint64(8) {
			for n := 1; ; n++ {
				disk, path := boot(t, c.before)
				crashed := atSync(disk, n, func() error { disk.Crash(); return nil })
				require.NoError(t, c.apply(path), name)
				if !*crashed {
					require.NoError(t, disk.LosePower(nil))
					require.Equal(t, c.after, stateOf(t, path), name)
					break
				}
				require.NoError(t, disk.Revert())
				require.NoError(t, disk.LosePower(rand.New(rand.NewPCG(seed, 0))))
				require.Contains(t, []string{c.before, c.after}, stateOf(t, path), "%s, sync %d", name, n)
			}
		}
	}
}

func TestFileOperationCanBeRetriedAfterAFailedSync(t *testing.T) {
	for name, c := range changes() {
		for n := 1; ; n++ {
			disk, path := boot(t, c.before)
			failed := atSync(disk, n, func() error { return syscall.EIO })
			err := c.apply(path)
			if !*failed {
				require.NoError(t, err, name)
				break
			}
			require.ErrorIs(t, err, syscall.EIO, name)
			if n == 1 || c.before == missing || c.after == missing {
				require.Equal(t, c.before, stateOf(t, path), "%s, sync %d", name, n)
			}
			temporary, err := filepath.Glob(path + ".*")
			require.NoError(t, err)
			require.Empty(t, temporary, name)

			require.NoError(t, c.apply(path), name)
			require.NoError(t, disk.LosePower(nil))
			require.Equal(t, c.after, stateOf(t, path), "%s, sync %d", name, n)
		}
	}
}

func TestFileIsSyncedBeforeItReplacesAnother(t *testing.T) {
	_, path := boot(t, "old")
	var contents []string
	var last string
	t.Cleanup(fsync.Replace(func(file *os.File) error {
		contents, last = append(contents, stateOf(t, path)), file.Name()
		return nil
	}))
	require.NoError(t, fsync.WriteShared(path, []byte("new"), 0o600))
	require.Equal(t, []string{"old", "new"}, contents, "one sync before the rename, and one after it")
	require.Equal(t, filepath.Dir(path), last)
}

func TestWritingToASymlinkReplacesItWithAFileOfTheRequestedMode(t *testing.T) {
	for name, mode := range map[string]fs.FileMode{"replace": 0o600, "replace shared": 0o644} {
		target, link := filepath.Join(t.TempDir(), "target"), filepath.Join(t.TempDir(), "link")
		require.NoError(t, os.Symlink(target, link))
		require.NoError(t, changes()[name].apply(link))
		info, err := os.Lstat(link)
		require.NoError(t, err)
		require.Equal(t, mode, info.Mode())
		require.NoFileExists(t, target)
	}
}

func TestUnsupportedDirectorySyncIsAnErrorOnAnInjectedFileSystem(t *testing.T) {
	disk, path := boot(t, missing)
	disk.Inject(func(simdisk.Op) error { return syscall.EINVAL })
	require.NoError(t, fsync.Dir(filepath.Dir(path)))
	require.ErrorIs(t, fsync.DirWith(disk.FS().OpenDir, filepath.Dir(path)), syscall.EINVAL)
}

func TestLargeFileIsWrittenCompletely(t *testing.T) {
	for _, size := range []int{256 << 10, 256<<10 + 1, 1<<20 + 12345} {
		data, path := make([]byte, size), filepath.Join(t.TempDir(), "file")
		_, _ = rand.NewChaCha8([32]byte{}).Read(data)
		require.NoError(t, fsync.WriteFile(path, data))
		written, err := os.ReadFile(path)
		require.NoError(t, err)
		require.Equal(t, data, written)
	}
}
