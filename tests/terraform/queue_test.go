package terraform

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTimeLimitAndGroupLimitsAreAppliedWithoutEndingAPause(t *testing.T) {
	w := newWorkspace(t)
	const address = "flotilla_queue_group_limits.a"
	w.write("main.tf", `
		resource "flotilla_queue" "a" {
			name            = "jobs/a"
			attempt_timeout = "5m"
		}`)
	w.write("limits.tf", `
		resource "flotilla_queue_group_limits" "a" {
			queue         = flotilla_queue.a.name
			group         = "acme"
			in_flight_max = 2
		}`)
	w.apply()
	require.Contains(t, w.cli("queue get jobs/a -o json"), `"attempt_timeout":"5m0s"`)
	w.cli("queue pause jobs/a")
	w.cli("queue pause jobs/a acme")
	w.cli("queue set-limits jobs/a other --in-flight-max 9")
	require.Empty(t, w.plan())

	w.cli("queue set-limits jobs/a acme --deliveries-per-second 1")
	require.Equal(t, map[string]string{address: "deliveries_per_second"}, w.plan())
	w.edit(`"5m"`, "null")
	w.apply()
	require.NotContains(t, w.cli("queue get jobs/a -o json"), "attempt_timeout")
	require.Contains(t, w.cli("queue groups jobs/a acme -o json"), `"limits":{"in_flight_max":2}`)

	for _, id := range []string{"default/jobs/a/acme", "default/jobs/a//acme"} {
		w.run("state", "rm", address)
		require.Contains(t, w.fail("apply", "-auto-approve"), "already exists")
		w.run("import", address, id)
		require.Empty(t, w.plan())
	}

	w.remove("limits.tf")
	w.apply()
	require.Regexp(t, `"pause":\{.*"limits":\{\}`, w.cli("queue groups jobs/a acme -o json"))
	require.Contains(t, w.cli("queue groups jobs/a other -o json"), `"in_flight_max":9`)
	require.Contains(t, w.cli("queue get jobs/a -o json"), `"pause":{`)
}
