package releases

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tests/process"
)

// The release before machine.LevelTotals counted no history, and its namespaces did not know their tenant.
func TestTenantAboveANewTotalKeepsItsData(t *testing.T) {
	forEachRelease(t, func(t *testing.T, a *archive) {
		if a.Level != machine.LevelTotals-1 {
			return
		}
		a.afterKill(t, func(t *testing.T) {
			n := a.start(t, func(dataDir string) { a.extract(t, dataFolder, dataDir) })
			a.awaitCurrentLevel(t, n)
			tenant := n.Home.With("FLOTILLA_API_URL="+n.APIURLs(0)[0], "FLOTILLA_API_KEY="+a.PushTargets[0].APIKey)
			run := func(command string) process.Result { return tenant.Run(t, strings.Fields(command)...) }
			require.Regexp(t, `total_history_bytes_max +[\d.]+ KiB`, run("quota list").Stdout, "the migration counts the history of idle namespaces")

			require.Zero(t, run("kv put large "+strings.Repeat("v", 40_000)).Code) // totals leave out small namespaces
			before := run("kv list")
			require.Zero(t, before.Code, before.Stderr)
			for _, name := range []string{"stored", "tail"} {
				require.Zero(t, n.run(t, a.Operator, "tenant", "set-limits", name, "--limit", "total_stored_bytes_max=1000").Code)
			}
			<-time.After(10 * time.Second)
			require.Contains(t, run("kv put new value").Stderr, "total_stored_bytes_max")
			require.Equal(t, before.Stdout, run("kv list").Stdout)
			require.Zero(t, run("kv put large smaller").Code)
			require.Zero(t, run("kv delete large").Code)
		})
	})
}
