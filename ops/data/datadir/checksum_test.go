package datadir

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFlippedBitIsAlwaysDetected(t *testing.T) {
	t.Parallel()
	path, text := filepath.Join(t.TempDir(), "file"), `{"replicas":[{"shard":2,"replica":4}]}`+"\n"
	written := withChecksum([]byte(text))
	require.NoError(t, parseJSON(written, &replicasFile{}), "released versions parse the whole file")
	for bit := range 8 * len(written) {
		damaged := slices.Clone(written)
		damaged[bit/8] ^= 1 << (bit % 8)
		require.NoError(t, os.WriteFile(path, damaged, 0o600))
		if read, err := readChecked(path); err == nil {
			require.JSONEq(t, text, string(read))
		}
	}
}

func TestFilesWithoutChecksums(t *testing.T) {
	t.Parallel()
	path := t.TempDir()
	reopen := func() *Dir {
		d, err := Open(path, Options{})
		require.NoError(t, err)
		require.NoError(t, d.Close())
		return d
	}
	first := reopen()
	require.NoError(t, first.MarkReplica(2, 4))
	identity, replicas := filepath.Join(path, identityName), filepath.Join(path, replicasName)
	require.NoError(t, os.WriteFile(replicas, []byte(`{"replicas":[{"shard":2,"replica":5}]}`), 0o600))
	require.Empty(t, reopen().Repaired(), "a write after a downgrade is not damage")

	text, err := readChecked(identity)
	require.NoError(t, err)
	text[slices.Index(text, '-')+6] ^= 1 // the node ID stays a UUID
	require.NoError(t, os.WriteFile(identity, text, 0o600))
	require.NoError(t, os.Remove(replicas))
	d := reopen()
	require.Equal(t, []string{identity, replicas}, d.Repaired())
	require.Equal(t, first.Identity(), d.Identity())
	require.Equal(t, []Replica{{Shard: 2, Replica: 5}}, d.Replicas())
	require.Empty(t, reopen().Repaired())
}
