package datadir_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/datadir"
)

func TestTemporaryCopyLocksTheOriginalDirectoryAndLeavesItUnchanged(t *testing.T) {
	t.Parallel()
	path, otherDisk := t.TempDir(), t.TempDir()
	dir, err := datadir.Open(path, datadir.Options{})
	require.NoError(t, err)
	require.NoError(t, os.Remove(dir.Raft()))
	require.NoError(t, os.Symlink(otherDisk, filepath.Join(path, "raft")))
	require.NoError(t, os.WriteFile(filepath.Join(otherDisk, "1.log"), []byte("entry"), 0o600))
	_, err = datadir.NewScratch(path)
	require.ErrorAs(t, err, new(*datadir.LockedError))
	require.NoError(t, dir.Close())

	scratch, err := datadir.NewScratch(path)
	require.NoError(t, err)
	require.ErrorAs(t, datadir.CheckFree(path), new(*datadir.LockedError))
	require.NoError(t, os.Truncate(filepath.Join(scratch.Path, "raft", "1.log"), 0))
	require.NoError(t, scratch.Close())
	require.NoDirExists(t, scratch.Path)
	log, err := os.ReadFile(filepath.Join(otherDisk, "1.log"))
	require.NoError(t, err)
	require.Equal(t, "entry", string(log))

	require.NoError(t, os.Mkdir(scratch.Path, 0o700)) // left by a killed process
	dir, err = datadir.Open(path, datadir.Options{})
	require.NoError(t, err)
	require.NoDirExists(t, scratch.Path)
	require.NoError(t, dir.Close())
}
