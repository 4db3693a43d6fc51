//go:build linux

package backup

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
)

// A write to a full disk leaves no partial file.
func TestFullDisk(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dir, "f"), 0o700))
	require.NoError(t, os.Symlink("/dev/full", filepath.Join(dir, "f", "part.tmp")))
	err := Dir(dir).Write(t.Context(), "f/part", []byte("rows"))
	require.ErrorIs(t, err, syscall.ENOSPC)
	require.ErrorContains(t, err, "free up space")
	entries, err := os.ReadDir(filepath.Join(dir, "f"))
	require.NoError(t, err)
	require.Empty(t, entries)
}

// Permission errors suggest a fix. If the test runs as root, it accesses files as the user nobody, because root bypasses permissions.
func TestDirWithoutPermission(t *testing.T) {
	dir := Dir(filepath.Join(t.TempDir(), "backups"))
	require.NoError(t, dir.Write(t.Context(), "f/part", []byte("rows")))
	if os.Getuid() == 0 {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		require.NoError(t, syscall.Setfsuid(65534))
		defer func() { require.NoError(t, syscall.Setfsuid(0)) }()
	} else {
		require.NoError(t, os.Chmod(string(dir), 0))
		defer func() { require.NoError(t, os.Chmod(string(dir), 0o700)) }()
	}
	_, err := dir.Folders(t.Context())
	for _, err := range []error{err, dir.Write(t.Context(), "f/other", nil), dir.Write(t.Context(), "g/part", nil), dir.Remove(t.Context(), "f")} {
		require.ErrorIs(t, err, fs.ErrPermission)
		require.ErrorContains(t, err, "give this user access")
	}
}

// A backup that fails to start does not remove existing backups.
func TestFailedBackupKeepsExistingBackups(t *testing.T) {
	t.Parallel()
	dir := Dir(t.TempDir())
	folder := made(t, dir, "acme/live", noon, "")
	c := &Copier{Cluster: ready{}, Place: unclaimable{dir}}
	_, err := c.Save(t.Context(), "acme", "live", nil)
	require.ErrorIs(t, err, syscall.EIO)
	_, err = Open(t.Context(), dir, folder)
	require.NoError(t, err)
}

type unclaimable struct{ Dir }

func (unclaimable) Claim(context.Context, string) (bool, error) { return false, syscall.EIO }

// ready is a fake cluster that supports only the calls that begin and end a backup.
type ready struct{ Cluster }

func (ready) BeginBackup(context.Context, *adminv1.BeginBackupRequest) (*adminv1.BeginBackupResponse, error) {
	return &adminv1.BeginBackupResponse{}, nil
}

func (ready) EndBackup(context.Context, *adminv1.EndBackupRequest) (*adminv1.EndBackupResponse, error) {
	return &adminv1.EndBackupResponse{}, nil
}
