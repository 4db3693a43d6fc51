package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/cli/internal/config"
)

// An environment variable that sets a flag of one command must not set another command's flag of the same name. For example, a child
// command that runs under a lock inherits such variables.
func TestVariablesDoNotSetUnrelatedFlags(t *testing.T) {
	t.Parallel()
	for flag, cases := range map[string]struct {
		value         string
		heeds, ignore []string
	}{
		"ttl":        {"2s", []string{"lock", "election campaign", "service register"}, []string{"kv put", "key token"}},
		"wait":       {"2s", []string{"lock"}, []string{"queue receive"}},
		"lease":      {"7", []string{"kv put"}, []string{"queue receive"}},
		"zone":       {"eu-1", []string{"serve", "service register"}, []string{"schedule put", "service resolve"}},
		"version":    {"1.2.3", []string{"service register"}, []string{"config get"}},
		"grace":      {"0s", []string{"tenant delete"}, []string{"workgroup set"}},
		"tenant":     {"acme", []string{"key create", "serve"}, []string{"audit list"}},
		"visibility": {"2m", []string{"queue receive", "queue consume"}, []string{"queue set"}},
		"overlap":    {"48h", []string{"key rotate"}, []string{"schedule put", "push rotate"}},
		"url":        {"https://kv.example.com", nil, []string{"schedule put"}},
		"prefix":     {"app/", []string{"kv range", "kv watch"}, []string{"lock list", "queue list", "config list"}},
		"count":      {"1", []string{"kv watch"}, []string{"config history", "schedule next"}},
		"limit":      {"7", []string{"kv range"}, []string{"tenant create", "tenant set-limits"}},
		"yes":        {"true", []string{"kv delete"}, []string{"config edit"}},
	} {
		for i, line := range append(cases.heeds, cases.ignore...) {
			cmd, _, err := New(&Env{}).Find(strings.Fields(line))
			require.NoError(t, err)
			require.NoError(t, config.Fill(cmd.Flags(), func(name string) (string, bool) { return cases.value, name == config.EnvName(flag) }), "%s --%s", line, flag)
			require.Equal(t, i < len(cases.heeds), cmd.Flags().Changed(flag), "%s --%s", line, flag)
		}
	}
}
