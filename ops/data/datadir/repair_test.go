package datadir

import (
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
)

// opened opens a directory and releases its lock.
func opened(t *testing.T, path string) *Dir {
	t.Helper()
	d, err := Open(path, Options{})
	require.NoError(t, err)
	require.NoError(t, d.Close())
	return d
}

func used(t *testing.T) *Dir {
	t.Helper()
	d := opened(t, t.TempDir())
	require.NoError(t, d.NoteStart("first", ""))
	require.NoError(t, d.MarkReplica(2, 4))
	require.NoError(t, d.NoteMissingEntry(2, 4, 50))
	require.NoError(t, d.SaveDirectory(&internalv1.Directory{}))
	return d
}

func truncate(path string) error { return os.Truncate(path, 5) }

func TestRepairOfUnreadableFile(t *testing.T) {
	t.Parallel()
	if runtime.GOOS != "linux" {
		t.Skip("requires /proc")
	}
	d := used(t)
	path := filepath.Join(d.path, replicasName)
	require.NoError(t, os.Remove(path))
	require.NoError(t, os.Symlink("/proc/self/mem", path)) // reading address 0 fails with EIO
	require.Equal(t, []string{path}, opened(t, d.path).Repaired())
}

func TestMissingEntryIsNotForgottenIfItsFileIsDamaged(t *testing.T) {
	t.Parallel()
	d := used(t)
	path := filepath.Join(d.path, missingName)
	for _, damage := range []func(string) error{truncate, os.Remove} {
		require.NoError(t, damage(path))
		again := opened(t, d.path)
		require.EqualValues(t, 50, again.MissingEntry(2, 4))
		require.Equal(t, []string{path}, again.Repaired())
	}

	require.NoError(t, truncate(path))
	require.NoError(t, truncate(path+copySuffix))
	_, err := Open(d.path, Options{})
	require.ErrorAs(t, err, new(*DamagedError))
}

func TestCopiedDirectoryIsStillDetectedAfterARepair(t *testing.T) {
	t.Parallel()
	for _, damage := range []func(string) error{truncate, os.Remove} {
		d := used(t)
		if d.starts.birth == "" {
			t.Skip("the file system has no birth times")
		}
		path := filepath.Join(d.path, identityName)
		require.NoError(t, damage(path))
		copied := t.TempDir()
		require.Eventually(t, func() bool { return birthOf(t.TempDir()) > d.starts.birth }, time.Minute, time.Millisecond, "birth times are coarse")
		require.NoError(t, os.CopyFS(copied, os.DirFS(d.path)))
		for range 2 {
			require.False(t, opened(t, d.path).IsCopied())
			require.True(t, opened(t, copied).IsCopied())
		}

		require.NoError(t, os.Rename(path, path+".tmp"))
		require.NoError(t, os.WriteFile(path, nil, 0o600))
		require.NoError(t, damage(path))
		for range 2 {
			require.False(t, opened(t, d.path).IsCopied(), "after a crash before the rename")
		}
	}
}

func TestRepairIgnoresRedundantFileCopiesFromAPreviousNode(t *testing.T) {
	t.Parallel()
	previous, d := used(t), opened(t, t.TempDir())
	for _, name := range copiedNames() {
		require.NoError(t, os.Rename(filepath.Join(previous.path, name+copySuffix), filepath.Join(d.path, name+copySuffix)))
	}
	again := opened(t, d.path)
	require.Equal(t, d.Identity(), again.Identity())
	require.Empty(t, again.Replicas())
	require.Empty(t, again.Repaired())
}

func TestScrubbingRepairsFilesAndTheirRedundantCopies(t *testing.T) {
	t.Parallel()
	d := used(t)
	for _, name := range copiedNames() {
		path := filepath.Join(d.path, name)
		want, err := readChecked(path)
		require.NoError(t, err)
		for _, damaged := range [][]string{{path}, {path + copySuffix}, {path + copySuffix, path}, nil} {
			for _, file := range damaged {
				require.NoError(t, truncate(file))
			}
			repaired, err := d.Scrub()
			require.NoError(t, err)
			require.Equal(t, damaged, repaired)
			got, err := readChecked(path)
			require.NoError(t, err)
			require.Equal(t, want, got)
		}
	}
	require.False(t, d.IsCopied())
	require.False(t, opened(t, d.path).IsCopied())
}

func TestMissingShardStateIsAcceptedOnlyWithAllowMissingState(t *testing.T) {
	t.Parallel()
	d := used(t)
	require.NoError(t, os.Remove(d.State()))
	_, err := Open(d.path, Options{})
	require.ErrorAs(t, err, new(*DamagedError))
	d, err = Open(d.path, Options{AllowMissingState: true})
	require.NoError(t, err)
	require.ErrorAs(t, d.CheckState(), new(*DamagedError))
	require.NoError(t, d.Close())
}
