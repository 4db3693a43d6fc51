package engine

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestUnreadableDragonboatMetadataFileIsRemoved(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, statusName)
	require.NoError(t, os.Symlink("/proc/self/mem", path)) // reading address 0 fails with EIO
	require.NoError(t, AdoptHostname(dir, "name"))
	require.NoError(t, removeDamagedFlags(dir, slog.New(slog.DiscardHandler)))
	require.NoFileExists(t, path)
}
