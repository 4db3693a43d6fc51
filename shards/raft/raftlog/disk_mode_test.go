package raftlog

import (
	"os"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

func TestOnlyTheOwnerCanReadNewFiles(t *testing.T) {
	t.Parallel()
	dir, err := makeDirectory(vfs.Default, t.TempDir())
	require.NoError(t, err)
	defer func() { require.NoError(t, dir.Close()) }()
	f, _, err := dir.open("new")
	require.NoError(t, err)
	require.NoError(t, f.Close())
	info, err := os.Stat(dir.path("new"))
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o600), info.Mode().Perm())
}
