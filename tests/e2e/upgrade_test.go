package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestUpgradeCanBePausedInAdvanceWhenNoneIsPending runs the `upgrade` commands on a cluster that has no pending upgrade. tests/chaos
// covers real upgrades.
func TestUpgradeCanBePausedInAdvanceWhenNoneIsPending(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node := process.Dev(t, "--hold-upgrade")
		run := func(args string) process.Result {
			result := node.Home.Run(t, append(strings.Fields(args), "--ops-url", node.Info.OpsURL, "--operator-token-file", node.Info.OperatorFile)...)
			require.Zero(t, result.Code, result.Stderr)
			return result
		}
		require.Contains(t, run("upgrade status -o json").Stdout,
			fmt.Sprintf(`{"level":%d,"target_level":%[1]d,"held":false,"can_go_back":false,"blocking_nodes":[],"nodes":[{`, machine.Level))
		require.Contains(t, run("upgrade finalize").Stdout, "nothing to finalize")

		require.Contains(t, run("upgrade hold first").Stderr, "only applies to the next upgrade")
		require.Regexp(t, `already held since \S+ by operator:bootstrap \(first\)`, run("upgrade hold second").Stdout)
		node.Stop(t)
		node.Start(t)
		require.Contains(t, run("upgrade status").Stdout, "the hold applies to the next upgrade")
		require.Contains(t, run("upgrade finalize").Stdout, "the hold is released")

		audit := run("audit list -o json").Stdout
		require.Equal(t, 1, strings.Count(audit, "AdminService.HoldUpgrade"), audit)
		require.Equal(t, 1, strings.Count(audit, "AdminService.FinalizeUpgrade"), audit)
	})
}
