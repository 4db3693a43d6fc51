package backup

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/disk/fsync"
	"github.com/flotillakv/flotilla/internal/testkit/disktest"
)

// useSync replaces fsync for the whole process until the test ends. Tests that call it must therefore not run in parallel.
func useSync(t *testing.T, sync func(*os.File) error) {
	t.Helper()
	t.Cleanup(fsync.Replace(sync))
}

// writeBackup writes a small backup, and does not clean up after an error.
func writeBackup(t *testing.T, dir Dir) (folder string, err error) {
	t.Helper()
	w, err := Create(t.Context(), dir, Keys{}, "acme", "live", noon)
	if err != nil {
		return "", err
	}
	if err := w.Add(t.Context(), []byte("history"), []byte("rows")); err != nil {
		return "", err
	}
	_, err = w.Finish(t.Context(), End{Time: noon, Revision: 1, State: []byte("state")})
	return w.Folder(), err
}

// The test makes each fsync of a backup fail in turn, or kills the process just before that fsync. The failure must be reported. If a
// backup can still be chosen as the base of an incremental backup, it must survive a reboot (invariant F2).
func TestFailedSyncIsNeverTrusted(t *testing.T) {
	for _, killed := range []bool{false, true} {
		for failing := 1; ; failing++ {
			disk := disktest.New(t, failing, killed)
			useSync(t, disk.Sync)
			dir := Dir(filepath.Join(disk.Root, "flotilla", "backups"))
			err := disk.Run(func() error { _, err := writeBackup(t, dir); return err })
			failed := disk.Failed
			require.Equal(t, failed, err != nil, "sync %d: %v", failing, err)
			if failed {
				_, err = writeBackup(t, dir)
				require.NoError(t, err)
			}
			folders, err := dir.Folders(t.Context())
			require.NoError(t, err)
			var visible []*Found
			for _, folder := range folders {
				manifest, err := Open(t.Context(), dir, folder)
				if err != nil {
					continue
				}
				found := &Found{Folder: folder, Manifest: manifest}
				if failed {
					require.NoError(t, intact(t.Context(), dir, found))
				}
				visible = append(visible, found)
			}
			rebooted := Dir(filepath.Join(disk.Reboot(), "flotilla", "backups"))
			for _, found := range visible {
				_, err := Open(t.Context(), rebooted, found.Folder)
				require.NoError(t, err, "sync %d, killed: %t", failing, killed)
				require.NoError(t, intact(t.Context(), rebooted, found))
			}
			if !failed {
				break
			}
		}
	}
}

// The Remove method makes the deletion of the manifest durable before it deletes any part file (invariant F1). Otherwise a crash could
// leave a backup that looks complete but lacks data.
func TestManifestDeletionIsSyncedBeforePartFilesAreDeleted(t *testing.T) {
	dir := Dir(t.TempDir())
	folder, err := writeBackup(t, dir)
	require.NoError(t, err)
	var left []string
	useSync(t, func(file *os.File) (err error) { left, err = file.Readdirnames(0); return err })
	require.NoError(t, dir.Remove(t.Context(), folder))
	require.ElementsMatch(t, []string{"history-000001.zst", "part-000001.zst"}, left)
}

func TestBackupSucceedsIfDirectorySyncIsUnsupported(t *testing.T) {
	useSync(t, func(file *os.File) error {
		if info, err := file.Stat(); err != nil || !info.IsDir() {
			return err
		}
		return syscall.EINVAL
	})
	_, err := writeBackup(t, Dir(filepath.Join(t.TempDir(), "backups")))
	require.NoError(t, err)
}
