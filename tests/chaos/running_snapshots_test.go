package chaos

import (
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// snapshotRunning is like snapshotStopped for a node that keeps running.
func snapshotRunning(t *testing.T, p *process.Process) (putBack func()) {
	t.Helper()
	if fakeclock.Active() {
		synctest.Wait() // the node is idle until the clock advances, which needs this goroutine to block
	} else {
		p.Pause(t)
		defer p.Resume(t)
	}
	return snapshotStopped(t, p)
}

// No node restarts between the snapshots, so only the logs show which is the newest. Any replica may time out first in an election,
// so each case is repeated.
func TestClusterContinuesFromTheNewestSnapshotOfRunningNodes(t *testing.T) {
	t.Parallel()
	for name, it := range map[string]struct {
		nodes       int
		keepRunning bool
	}{
		"three nodes":                 {nodes: 3},
		"five nodes":                  {nodes: 5},
		"the last node keeps running": {nodes: 3, keepRunning: true},
	} {
		t.Run(name, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				c := process.NewCluster(t, it.nodes, "--data-shards", "1", "--replicas", fmt.Sprint(it.nodes))
				restored, older := c.Nodes, c.Nodes[:it.nodes-1]
				if it.keepRunning {
					restored = older
				}
				var want []string
				for round := range 4 {
					c.WaitReplicated(t, 0, it.nodes, replicatedMax)
					var saved []func()
					for i, node := range older {
						saved = append(saved, snapshotRunning(t, node))
						want = append(want, fmt.Sprint(round, "/", i))
						put(t, c, 0, want[len(want)-1])
						c.WaitCaughtUp(t, tenantShard, outageMax)
					}
					killTogether(t, restored)
					for _, putBack := range saved {
						putBack()
					}
					startTogether(t, restored, "--accept-older-copy")
					requireKeys(t, c, want...)
					for i := range c.Nodes {
						require.Contains(t, opsPage(c, i, "/metrics"), "flotilla_set_aside_replicas 0")
					}
				}
			})
		})
	}
}
