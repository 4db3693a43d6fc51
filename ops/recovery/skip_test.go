package recovery

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/tenancy"
)

// A disaster recovery advances the revisions of all namespaces. This step must be repeatable, even at the lowest feature level. The
// second run gets no list of namespaces, so it must find them in the store. The namespaces' history must be kept.
func TestAdvancingRevisionsDuringRecoveryCanBeRepeated(t *testing.T) {
	t.Parallel()
	st, err := store.Open(store.Config{Dir: t.TempDir()})
	require.NoError(t, err)
	defer func() { require.NoError(t, st.Close()) }()
	var ids []tenancy.NamespaceID
	for id := range tenancy.NamespaceID(2*skipBatch + 1) {
		ids = append(ids, 10+id)
	}
	require.NoError(t, skipInShard(t.Context(), st.Shard(2), ids, 1e12))
	require.NoError(t, skipInShard(t.Context(), st.Shard(2), nil, 2e12))
	view := st.Shard(2).NewView()
	defer func() { require.NoError(t, view.Close()) }()
	for _, id := range ids {
		row, _, err := view.Row(machine.TableState, id, nil)
		require.NoError(t, err)
		state, _, err := machine.DecodeNamespaceState(row)
		require.NoError(t, err)
		require.Equal(t, mvcc.State{Revision: 2e12, RestoredRevision: 2e12, BackupRevision: 1}, state)
	}
}

func TestRecoveryIgnoresDamageInShardsThatItWillResetToEmpty(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	st, err := store.Open(store.Config{Dir: dir})
	require.NoError(t, err)
	defer func() { _ = st.Close() }() // closing a damaged store may fail
	require.NoError(t, skipInShard(t.Context(), st.Shard(2), []tenancy.NamespaceID{10}, 1e12))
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
