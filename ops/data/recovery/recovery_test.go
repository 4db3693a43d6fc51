package recovery_test

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/datadir"
	"github.com/flotillakv/flotilla/ops/data/recovery"
)

// An unsuitable data directory must be rejected with an error that explains the problem.
func TestWrongDirectoryIsRejected(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name  string
		write func(t *testing.T, dir string)
		says  string
	}{
		{name: "there is none", write: func(*testing.T, string) {}, says: "is not the data directory of a node: pass the node's directory with --data-dir"},
		{
			name: "a gateway's", says: "has no replicas to recover",
			write: func(t *testing.T, dir string) {
				t.Helper()
				made, err := datadir.Open(dir, datadir.Options{})
				require.NoError(t, err)
				require.NoError(t, made.Close())
			},
		},
		{
			name: "a newer version's", says: "start the version of flotilla that wrote it, or a newer one",
			write: func(t *testing.T, dir string) {
				t.Helper()
				require.NoError(t, os.Mkdir(dir, 0o700))
				require.NoError(t, os.WriteFile(filepath.Join(dir, "identity.json"), []byte(`{"format_version": 99}`), 0o600))
			},
		},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			dir := filepath.Join(t.TempDir(), "data")
			test.write(t, dir)
			_, err := recovery.Open(t.Context(), recovery.Config{DataDir: dir, Log: slog.New(slog.DiscardHandler)})
			require.ErrorContains(t, err, test.says)
		})
	}
}
