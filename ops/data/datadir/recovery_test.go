package datadir_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/shards"
)

// Until a recovery finishes, nothing else can open the data directory. An interrupted recovery resumes with the same cluster
// ID.
func TestInterruptedRecoveryResumes(t *testing.T) {
	t.Parallel()
	path := t.TempDir()
	dir := open(t, path, datadir.Options{})
	before := dir.Identity()
	require.NoError(t, dir.NoteStart("process", ""))
	require.NoError(t, dir.DistrustReplica(shards.SystemShard, 1))
	givenUp := datadir.Replica{Shard: 2, Replica: 1}
	require.False(t, dir.IsRecovering())
	cluster, err := dir.BeginRecovery("")
	require.NoError(t, err)
	require.NotEqual(t, before.ClusterID, cluster)
	require.NoError(t, dir.Close())

	_, follows := dir.Recovering()
	require.False(t, follows)
	_, err = datadir.Open(path, datadir.Options{})
	var recovering *datadir.RecoveringError
	require.ErrorAs(t, err, &recovering)
	require.ErrorContains(t, err, "flotilla recover --data-dir "+path)

	begun, err := os.ReadFile(filepath.Join(path, "recovery.json"))
	require.NoError(t, err)
	for range 2 { // the second run simulates an interruption before the last step
		dir = open(t, path, datadir.Options{Recover: true})
		require.True(t, dir.IsRecovering())
		again, err := dir.BeginRecovery("")
		require.NoError(t, err)
		require.Equal(t, cluster, again)
		_, err = dir.BeginRecovery(before.ClusterID)
		require.ErrorContains(t, err, "finish that one first")
		require.NoError(t, dir.FinishRecovery([]datadir.Replica{givenUp}))
		require.NoError(t, dir.Close())
		require.NoError(t, os.WriteFile(filepath.Join(path, "recovery.json"), begun, 0o600))
	}
	require.NoError(t, os.Remove(filepath.Join(path, "recovery.json")))

	dir = open(t, path, datadir.Options{})
	after := before
	after.ClusterID = cluster
	require.Equal(t, after, dir.Identity())
	require.False(t, dir.IsCopied(), "rewriting the identity file does not make the directory a copy")
	require.False(t, dir.IsOlderCopy("process"))
	require.Equal(t, []datadir.Replica{givenUp}, dir.Outdated())
}

func TestDamagedRecoveryStateIsRejected(t *testing.T) {
	t.Parallel()
	path := t.TempDir()
	require.NoError(t, open(t, path, datadir.Options{}).Close())
	for _, text := range []string{"", "{}", `{"format_version": 2, "cluster_id": "x"}`} {
		require.NoError(t, os.WriteFile(filepath.Join(path, "recovery.json"), []byte(text), 0o600))
		_, err := datadir.Open(path, datadir.Options{Recover: true})
		require.ErrorAs(t, err, new(*datadir.DamagedError), "%q", text)
	}
}
