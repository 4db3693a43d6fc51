package serve

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/target"
	"github.com/flotillakv/flotilla/ops/cli/internal/term"
	"github.com/flotillakv/flotilla/ops/node"
)

// Each dev node gets one address from each comma-separated list. If a list is too short, the remaining nodes use free ports.
func TestEachDevNodeGetsItsOwnAddresses(t *testing.T) {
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

// The startup banner prints export commands with the URLs of all nodes, so that clients can fail over. Its curl examples use only the
// first URL.
func TestStartupBannerPrintsTheURLsOfAllNodes(t *testing.T) {
	t.Parallel()
	const first, second = "http://127.0.0.1:7710", "http://127.0.0.1:7720"
	for want, urls := range map[string][]string{first: nil, first + "," + second: {first, second}} {
		var out strings.Builder
		require.NoError(t, printDev(&term.Env{Out: &out}, target.TenantFile{APIURL: first, APIURLs: urls}, nil, "data", "header"))
		require.Contains(t, out.String(), "export FLOTILLA_API_URL="+want+"\n")
		require.Equal(t, 2, strings.Count(out.String(), " "+first+"/v1/kv/greeting\n"))
	}
}
