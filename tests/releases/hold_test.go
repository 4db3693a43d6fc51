package releases

import (
	"crypto/sha256"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tests/process"
)

// A node that would be held below the level from which it serves clients must leave its data directory to the release.
func TestHoldBelowTheServingLevelChangesNoData(t *testing.T) {
	forEachRelease(t, func(t *testing.T, a *archive) {
		if a.Level >= machine.LevelServing {
			return
		}
		a.afterKill(t, func(t *testing.T) {
			dataDir := a.extract(t, dataFolder, filepath.Join(t.TempDir(), "data"))
			before := checksums(t, dataDir)
			args := []string{"serve", "--data-dir", dataDir, "--hold-upgrade"}
			for _, port := range []string{"api", "etcd", "ops", "peer", "raft"} {
				args = append(args, "--listen-"+port, process.FreeAddress(t))
			}
			result := process.NewHome(t).Run(t, args...)
			require.NotZero(t, result.Code)
			require.Contains(t, result.Stderr, "remove that setting")
			require.Equal(t, before, checksums(t, dataDir))
		})
	})
}

func checksums(t *testing.T, dir string) map[string][sha256.Size]byte {
	t.Helper()
	sums, files := make(map[string][sha256.Size]byte), os.DirFS(dir)
	require.NoError(t, fs.WalkDir(files, ".", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			sums[path] = sha256.Sum256(must(fs.ReadFile(files, path)))
		}
		return err
	}))
	return sums
}
