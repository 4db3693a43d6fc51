package store

import (
	"io"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
)

// contents returns the contents of every file below dir, keyed by path.
func contents(tb testing.TB, files vfs.FS, dir string) map[string]string {
	tb.Helper()
	found := map[string]string{}
	var walk func(path string)
	walk = func(path string) {
		info, err := files.Stat(path)
		require.NoError(tb, err)
		if !info.IsDir() {
			f, err := files.Open(path)
			require.NoError(tb, err)
			data, err := io.ReadAll(f)
			require.NoError(tb, err)
			require.NoError(tb, f.Close())
			found[path] = string(data)
			return
		}
		names, err := files.List(path)
		require.NoError(tb, err)
		for _, name := range names {
			walk(files.PathJoin(path, name))
		}
	}
	walk(dir)
	return found
}

func TestVerifyHookRunsBeforeOpenChangesAnyFile(t *testing.T) {
	t.Parallel()
	files := vfs.NewMem()
	cfg := testConfig(files)
	var file string
	var indexes [2]uint64
	var verdict error
	cfg.Verify = func(stored Stored) (err error) {
		file = stored.File
		for i := range indexes {
			indexes[i], err = stored.AppliedIndex(uint64(i + 1))
			require.NoError(t, err)
		}
		return verdict
	}
	s := openStore(t, cfg)
	require.Equal(t, "data/db", file)
	require.Zero(t, indexes)
	state, err := proto.Marshal(&internalv1.ShardState{AppliedIndex: 42})
	require.NoError(t, err)
	commit(t, s.Shard(2), func(b *Batch) { require.NoError(t, b.SetRow(machine.TableState, 0, nil, state)) })
	require.NoError(t, s.Close())

	before := contents(t, files, "data")
	verdict = &DamagedError{File: "file", Reason: "reason"}
	_, err = Open(cfg)
	require.ErrorIs(t, err, verdict)
	require.Contains(t, file, "data/db/MANIFEST-")
	require.Equal(t, [2]uint64{0, 42}, indexes)
	require.Equal(t, before, contents(t, files, "data"))

	verdict = nil
	openStore(t, cfg)
}
