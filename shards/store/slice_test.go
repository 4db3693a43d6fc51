package store

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/machine"
)

func sliceHashes(t *testing.T, sh *Shard) (hashes []Hash) {
	t.Helper()
	view := sh.NewView()
	defer func() { require.NoError(t, view.Close()) }()
	var position []byte
	for {
		hash, next, err := view.HashSlice(position, 200)
		require.NoError(t, err)
		if hashes, position = append(hashes, hash), next; next == nil {
			return hashes
		}
	}
}

func TestRowHashesCoverAllTablesExceptStoredResponses(t *testing.T) {
	t.Parallel()
	s := openStore(t, testConfig(vfs.NewMem()))
	set := func(shard uint64, table machine.Table, value string) {
		commit(t, s.Shard(shard), func(b *Batch) { require.NoError(t, b.SetRow(table, 0, []byte("row"), []byte(value))) })
	}
	for table := machine.TableRequests; table <= machine.TableProposers; table++ {
		set(1, table, "right")
		set(2, table, "right")
	}
	want := sliceHashes(t, s.Shard(1))
	require.Len(t, want, 4)
	require.Equal(t, "4eb17cac", want[0].String()[:8], "a new hash needs a feature level, or the first upgraded node is outvoted")
	set(2, machine.TableRequests, "from another version")
	for table := machine.TableRequests + 1; table <= machine.TableProposers; table++ {
		set(2, table, "wrong")
		require.NotEqual(t, want, sliceHashes(t, s.Shard(2)), "table %d", table)
		set(2, table, "right")
	}
	require.NoError(t, s.Flush(t.Context()))
	require.Equal(t, want, sliceHashes(t, s.Shard(2)))
	set(2, machine.TableProposers+1, "after a full slice")
	require.NotEqual(t, want[3], sliceHashes(t, s.Shard(2))[3])

	view := s.Shard(1).NewView()
	_, _, err := view.HashSlice([]byte("bad"), 200)
	require.Error(t, err)
	require.NoError(t, view.Close())
}

func TestRecordedHashMismatchSurvivesACrash(t *testing.T) {
	t.Parallel()
	files := vfs.NewCrashableMem()
	sh := openStore(t, testConfig(files)).Shard(1)
	afterCrash := func() *Mismatch {
		m, err := openStore(t, testConfig(files.CrashClone(vfs.CrashCloneCfg{}))).Shard(1).Mismatch()
		require.NoError(t, err)
		return m
	}
	empty, want := hashOf(t, sh), &Mismatch{Position: []byte("here"), Outvoted: true}
	require.NoError(t, sh.SetMismatch(want))
	require.Equal(t, want, afterCrash())
	require.Equal(t, empty, hashOf(t, sh))
	require.NoError(t, sh.Destroy())
	require.Nil(t, afterCrash())
}
