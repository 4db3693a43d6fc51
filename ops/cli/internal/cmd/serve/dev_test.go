package serve

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/node"
)

// A node without an address uses a free port.
func TestEachNodeHasItsAddresses(t *testing.T) {
	t.Parallel()
	opts := &devOptions{nodes: 3}
	opts.config.Name, opts.config.DataDir, opts.config.Bootstrap = "dev", t.TempDir(), true
	opts.config.Addresses = node.Addresses{ListenAPI: "127.0.0.1:7700, 127.0.0.1:7710,127.0.0.1:7720", ListenOps: "127.0.0.1:7703,127.0.0.1:7713", ListenEtcd: "127.0.0.1:2379"}
	require.NoError(t, opts.checkConfigs())
	configs, err := opts.config.WithDefaults().SplitAddresses(opts.nodes)
	require.NoError(t, err)
	require.NoError(t, linkDevNodes(t.Context(), configs))
	require.Len(t, configs, 3)
	for i, want := range [][]string{
		{"127.0.0.1:7700", "127.0.0.1:7703", "127.0.0.1:2379"}, {"127.0.0.1:7710", "127.0.0.1:7713", "127.0.0.1:0"}, {"127.0.0.1:7720", "127.0.0.1:0", "127.0.0.1:0"},
	} {
		require.Equal(t, want, []string{configs[i].ListenAPI, configs[i].ListenOps, configs[i].ListenEtcd})
	}

	opts = &devOptions{nodes: 1}
	opts.config.ListenAPI = "127.0.0.1:7700,127.0.0.1:7710"
	require.ErrorContains(t, opts.checkConfigs(), "--listen-api has 2 addresses, but --nodes is 1")
}
