package e2e

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// A node's client ports are open while it starts, so a load balancer's requests wait for as long as the start takes. One call to an
// address that does not respond would add three seconds. TestAt always uses the fake clock, so the machine's load does not matter.
func TestRestartingNodeDoesNotWaitForItself(t *testing.T) {
	inprocess.TestAt(t, time.Now(), func(t *testing.T) {
		t.Helper()
		c := process.NewCluster(t, 3, "--data-shards", "1")
		c.WaitReplicated(t, 0, 3, time.Minute)
		n2 := c.Nodes[1]
		everyNode := strings.Join([]string{c.PeerAddress(0), c.PeerAddress(1), c.PeerAddress(2)}, ",")
		for _, join := range []string{c.PeerAddress(0), everyNode} {
			n2.Stop(t)
			began := time.Now()
			n2.Start(t, "--join", join)
			require.Less(t, time.Since(began), 3*time.Second, "with --join %s", join)
		}
	})
}
