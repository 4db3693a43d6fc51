package host_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/host/internal/engine"
)

// A test cannot change the machine's hostname. Instead, it modifies the engine's directory so that it appears to have been
// written under another hostname.
func TestNodeStartsAfterAHostnameChange(t *testing.T) {
	t.Parallel()
	here, err := os.Hostname()
	require.NoError(t, err)
	for name, c := range map[string]struct {
		former string
		then   func(dir string) error
	}{
		"another name": {"former", func(string) error { return nil }},
		"another case": {strings.ToUpper(here), func(string) error { return nil }},
		"the engine has refused to start": {"former", func(dir string) error {
			return os.MkdirAll(filepath.Join(dir, here, "00000000000000000001", "log-0"), 0o700)
		}},
		"the file with the name is damaged": {"former", func(dir string) error { return os.Truncate(filepath.Join(dir, "dragonboat.ds"), 20) }},
		"a crash after the files were moved": {"former", func(dir string) error {
			return os.Rename(filepath.Join(dir, "former"), filepath.Join(dir, "between"))
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			n := newNode(t, host.Config{})
			n.put(10, "key", "before")
			_, err := n.host.ShortenLog(t.Context(), dataShard) // this creates a snapshot
			require.NoError(t, err)
			revision := n.put(10, "key", "value")
			n.stop()
			dir := filepath.Join(n.dir, "raft")
			require.NoError(t, engine.AdoptHostname(dir, c.former))
			require.DirExists(t, filepath.Join(dir, c.former))
			require.NoError(t, c.then(dir))

			n.start()
			require.Equal(t, "value", string(n.get(10, "key").GetValue()))
			require.Equal(t, revision+1, n.put(10, "key", "after"))
		})
	}
}
