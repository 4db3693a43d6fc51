package chaos

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestNodeRejoinsOverSlowLinks restarts a node whose round trips take half a second. Joining takes about a dozen consecutive
// round trips.
func TestNodeRejoinsOverSlowLinks(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		if !faultnet.Supported() {
			t.Skip("this system has no loopback address for each node")
		}
		network := process.NewNetwork(t)
		c := process.StartCluster(t, process.ClusterConfig{Nodes: 3, Flags: []string{"--data-shards", "1"}, Network: network})
		c.WaitReplicated(t, 0, 3, replicatedMax)
		c.Nodes[2].Stop(t)
		require.Eventually(t, func() bool { return c.Status(0).NodeState("n3") == "dead" }, replicatedMax, 50*time.Millisecond)

		slow := faultnet.Condition{Delay: 250 * time.Millisecond}
		for other := range 2 {
			network.Set(2, other, slow)
			network.Set(other, 2, slow)
		}
		c.Nodes[2].Launch(t)
		require.Eventually(t, func() bool { return c.Status(0).NodeState("n3") == "active" }, 4*replicatedMax, 50*time.Millisecond)
	})
}
