package cli

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/target"
)

// Dev nodes that start concurrently are all recorded in context.json. A node is removed from that file once its data directory is gone.
func TestConcurrentlyStartedDevNodesAreAllRecorded(t *testing.T) {
	home := t.TempDir()
	t.Setenv("HOME", home)
	t.Setenv("XDG_CONFIG_HOME", filepath.Join(home, "config"))
	const nodes = 50
	start := func(i int) string {
		file := filepath.Join(home, strconv.Itoa(i), target.DevFile)
		require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o700))
		require.NoError(t, os.WriteFile(file, []byte("{}"), 0o600))
		return file
	}
	var starting sync.WaitGroup
	errs := make([]error, nodes)
	for i := range nodes {
		file := start(i)
		starting.Go(func() { errs[i] = target.SaveDevNode(file) })
	}
	starting.Wait()
	for _, err := range errs {
		require.NoError(t, err)
	}
	var known struct {
		Newest string `json:"dev_file"`
		Nodes  []any  `json:"dev_nodes"`
	}
	read := func() {
		dir, err := os.UserConfigDir()
		require.NoError(t, err)
		data, err := os.ReadFile(filepath.Join(dir, "flotilla", "context.json"))
		require.NoError(t, err)
		require.NoError(t, json.Unmarshal(data, &known))
	}
	read()
	require.Len(t, known.Nodes, nodes)

	require.NoError(t, os.RemoveAll(filepath.Join(home, "0")))
	require.NoError(t, target.SaveDevNode(start(nodes)))
	read()
	require.Len(t, known.Nodes, nodes)
	require.Equal(t, filepath.Join(home, strconv.Itoa(nodes), target.DevFile), known.Newest)
}
