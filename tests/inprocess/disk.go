package inprocess

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// dataDirOf returns the value of --data-dir.
func dataDirOf(args []string) string {
	if i := slices.Index(args, "--data-dir"); i >= 0 && i+1 < len(args) {
		return args[i+1]
	}
	return ""
}

// saveCrashImage copies the stores and Raft logs under a data directory, which nothing may write meanwhile.
// The returned function puts the copies back. That undoes what a killed node flushes while it closes its files.
func saveCrashImage(t *testing.T, dataDir string) (restore func() error) {
	t.Helper()
	copies := make(map[string]string)
	for _, pattern := range []string{"state", "raft", "n*/state", "n*/raft"} {
		dirs, err := filepath.Glob(filepath.Join(dataDir, pattern))
		require.NoError(t, err)
		for _, dir := range dirs {
			copies[dir] = filepath.Join(t.TempDir(), "image")
			require.NoError(t, os.CopyFS(copies[dir], os.DirFS(dir)))
		}
	}
	return func() (err error) {
		for dir, saved := range copies {
			err = errors.Join(err, os.RemoveAll(dir), os.Rename(saved, dir))
		}
		return err
	}
}
