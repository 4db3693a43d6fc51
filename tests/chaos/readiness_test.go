package chaos

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/tests/inprocess"
)

func TestLoadBalancerHealthCheckFailsWhenNoShardHasAQuorum(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const check = "/readyz?exclude=disk&exclude=quorum"
		c := startCluster(t)
		passes := func() bool { return strings.TrimSpace(opsPage(c, 0, check)) == "ready" }
		require.Eventually(t, passes, time.Minute, pollEvery)

		c.Nodes[1].Kill(t)
		require.Never(t, func() bool { return !passes() }, 20*time.Second, time.Second)
		lost := time.Now()
		c.Nodes[2].Kill(t)
		awaitPage(t, c, 0, "/readyz", "leader")
		require.Contains(t, opsPage(c, 0, "/readyz?exclude=disk"), "leader")
		awaitPage(t, c, 0, check, "no contact with the quorum of any shard")
		if fakeclock.Active() {
			require.InDelta(t, 15, time.Since(lost).Seconds(), 1.5)
		}
		c.Nodes[2].Start(t)
		require.Eventually(t, passes, time.Minute, pollEvery)

		c.Nodes[2].Kill(t)
		c.Nodes[0].Kill(t)
		c.Nodes[0].Launch(t)
		require.Never(t, passes, 20*time.Second, time.Second)
		c.Nodes[1].Start(t)
		require.Eventually(t, passes, time.Minute, pollEvery)
	})
}
