package cli

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/target"
)

func TestSecretIsSyncedBeforeItReplacesAFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, "secret")
	require.NoError(t, target.WriteSecret(path, []byte("old")))
	failed := errors.New("sync failed")
	require.ErrorIs(t, target.WriteSecretWith(path, []byte("lost"), func(*os.File) error { return failed }), failed)

	var contents []string
	var last string
	require.NoError(t, target.WriteSecretWith(path, []byte("new"), func(file *os.File) error {
		content, err := os.ReadFile(path)
		contents, last = append(contents, string(content)), file.Name()
		return err
	}))
	require.Equal(t, []string{"old", "new"}, contents, "one sync before the rename, and one after it")
	require.Equal(t, dir, last)
}
