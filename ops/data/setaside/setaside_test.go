package setaside_test

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/ops/data/setaside"
)

func save(t *testing.T, dir string, r setaside.Replica, state string) string {
	t.Helper()
	path, err := setaside.Save(dir, r, func(w io.Writer) error {
		_, err := io.WriteString(w, state)
		return err
	})
	require.NoError(t, err)
	return path
}

func stateOf(t *testing.T, path string) string {
	t.Helper()
	_, state, err := setaside.Open(path)
	require.NoError(t, err)
	defer state.Close()
	data, err := io.ReadAll(state)
	require.NoError(t, err)
	return string(data)
}

func list(t *testing.T, dir string) []setaside.Replica {
	t.Helper()
	found, err := setaside.List(dir)
	require.NoError(t, err)
	return found
}

func TestSavedReplicaIsListed(t *testing.T) {
	dir := t.TempDir()
	require.Empty(t, list(t, dir))
	now := time.Date(2026, 12, 20, 11, 42, 31, 0, time.UTC)
	want := setaside.Replica{Shard: 2, Replica: 3, AppliedIndex: 57, LastWrite: now.Add(-time.Hour), SetAside: now, ClusterID: "c"}
	want.Path = save(t, dir, want, "state")
	info, err := os.Stat(want.Path)
	require.NoError(t, err)
	want.Bytes = info.Size()
	require.Equal(t, []setaside.Replica{want}, list(t, dir))
	require.Equal(t, "state", stateOf(t, want.Path))
	require.Equal(t, os.FileMode(0o600), info.Mode().Perm())
}

func TestRepeatedSaveWritesANewFile(t *testing.T) {
	dir, r := t.TempDir(), setaside.Replica{Shard: 2, Replica: 3, AppliedIndex: 57}
	path := save(t, dir, r, "state")
	before, err := os.Stat(path)
	require.NoError(t, err)
	require.Equal(t, path, save(t, dir, r, "state"))
	after, err := os.Stat(path)
	require.NoError(t, err)
	require.False(t, os.SameFile(before, after), "the first file may be readable without being on disk")
	require.Len(t, list(t, dir), 1)
}

func TestSaveDoesNotOverwriteAnEarlierCopyWithDifferentContent(t *testing.T) {
	dir, r := t.TempDir(), setaside.Replica{Shard: 2, Replica: 3, AppliedIndex: 57}
	first, second := save(t, dir, r, "first"), save(t, dir, r, "second")
	require.Equal(t, "first", stateOf(t, first))
	require.Equal(t, "second", stateOf(t, second))
}

func TestFailedSaveLeavesNoFile(t *testing.T) {
	dir, r := t.TempDir(), setaside.Replica{Shard: 2, Replica: 3}
	path := save(t, dir, r, "state")
	require.NoError(t, os.WriteFile(filepath.Join(setaside.Dir(dir), "shard-2-replica-3-1.tmp"), []byte("left by a crash"), 0o600))
	require.Len(t, list(t, dir), 1)

	_, err := setaside.Save(dir, r, func(w io.Writer) error {
		_, err := w.Write(make([]byte, 1<<20))
		return errors.Join(err, syscall.ENOSPC)
	})
	require.ErrorIs(t, err, syscall.ENOSPC)
	entries, err := os.ReadDir(setaside.Dir(dir))
	require.NoError(t, err)
	require.Len(t, entries, 1)
	require.Equal(t, "state", stateOf(t, path))
}

func TestDamagedHeaderIsListedWithAnError(t *testing.T) {
	dir := t.TempDir()
	path := save(t, dir, setaside.Replica{Shard: 2, Replica: 3}, "")
	intact, err := os.ReadFile(path)
	require.NoError(t, err)
	for i := range intact {
		flipped := append([]byte(nil), intact...)
		flipped[i] ^= 1
		for _, data := range [][]byte{flipped, intact[:i]} {
			require.NoError(t, os.WriteFile(path, data, 0o600))
			found := list(t, dir)
			require.Len(t, found, 1)
			require.ErrorContains(t, found[0].Err, path+" is damaged")
			require.EqualValues(t, 2, found[0].Shard)
		}
	}
}

func TestSavedReplicaSurvivesDiscardingTheDataDirectory(t *testing.T) {
	dir := t.TempDir()
	old, err := datadir.Open(dir, datadir.Options{})
	require.NoError(t, err)
	save(t, dir, setaside.Replica{Shard: 2, Replica: 3}, "state")
	require.NoError(t, errors.Join(old.Discard(), old.Close()))

	fresh, err := datadir.Open(dir, datadir.Options{})
	require.NoError(t, err)
	require.NoError(t, fresh.Close())
	require.NotEqual(t, old.Identity().ClusterID, fresh.Identity().ClusterID)
	require.Equal(t, old.Identity().ClusterID, list(t, dir)[0].ClusterID)
}
