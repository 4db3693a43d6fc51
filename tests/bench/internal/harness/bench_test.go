package harness

import (
	"io"
	"testing"

	"github.com/stretchr/testify/require"
)

// With the -plots flag, the benchmark starts new servers for each key count, so leftover data would fill the disk.
func TestServerDataIsRemovedAfterUse(t *testing.T) {
	t.Parallel()
	b, err := New(Options{Nodes: 1, FlotillaPath: "ours", EtcdPath: "theirs", Dir: t.TempDir()}, io.Discard, io.Discard)
	require.NoError(t, err)
	for range 2 {
		ours, err := b.MakeFlotilla("flotilla")
		require.NoError(t, err)
		theirs, err := b.MakeOther("etcd")
		require.NoError(t, err)
		ours.Discard()
		theirs.Discard()
		require.NoDirExists(t, ours.Dir)
		require.NoDirExists(t, theirs.Dir)
	}
}

func TestEtcdVersionIsParsed(t *testing.T) {
	t.Parallel()
	require.Equal(t, "etcd 3.7.3", etcdName("etcd Version: 3.7.3\nGit SHA: Not provided\nGo Version: go1.26.8"))
}
