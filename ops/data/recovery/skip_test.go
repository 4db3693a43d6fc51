package recovery

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store"
)

func TestRecoveryIgnoresDamageInShardsThatItWillResetToEmpty(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	st, err := store.Open(store.Config{Dir: dir})
	require.NoError(t, err)
	defer func() { _ = st.Close() }() // closing a damaged store may fail
	batch := st.Shard(2).NewBatch()
	require.NoError(t, errors.Join(batch.SetRow(machine.TableState, 10, nil, nil), batch.Commit(), batch.Close(), st.Shard(2).Flush()))
	tables, err := filepath.Glob(filepath.Join(dir, "db/*.sst"))
	require.NoError(t, err)
	for _, table := range tables {
		content, err := os.ReadFile(table)
		require.NoError(t, err)
		content[0] ^= 1
		require.NoError(t, os.WriteFile(table, content, 0o600))
	}
	_, err = st.Shard(2).Namespaces()
	require.Error(t, err)

	r := &Recovery{store: st, report: Report{NodeID: "n", Shards: []Shard{{Shard: 2, Kept: "n"}}}}
	require.Len(t, r.skipObstacles(), 1)
	r.report.Shards[0].Empty = true
	require.Empty(t, r.skipObstacles())
}
