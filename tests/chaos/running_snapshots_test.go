package chaos

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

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
				restored, older, flags := c.Nodes, c.Nodes[:it.nodes-1], []string{"--accept-older-copy"}
				if it.keepRunning { // the restored nodes cannot know that they are copies
					restored, flags = older, nil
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
					startTogether(t, restored, flags...)
					requireKeys(t, c, want...)
					for i := range c.Nodes {
						require.Contains(t, opsPage(c, i, "/metrics"), "flotilla_set_aside_replicas 0")
					}
				}
			})
		})
	}
}

// In a large cluster, a starting node calls only a sample of the known addresses. Here, almost all of them lead to a node without
// replicas, which confirms the restored nodes and knows nothing about the newer log.
func TestRestoredNodesFindTheNewestLogAmongManyAddresses(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 3, "--data-shards", "1")
		c.WaitReplicated(t, 0, 3, replicatedMax)
		c.Add(t, "--roles", "gateway")
		restored, join := c.Nodes[1:3], strings.Join(slices.Repeat([]string{c.PeerAddress(3)}, 500), ",")
		var want []string
		for round := range 4 {
			c.WaitReplicated(t, 0, 3, replicatedMax)
			saved := []func(){snapshotRunning(t, restored[0]), snapshotRunning(t, restored[1])}
			want = append(want, fmt.Sprint(round))
			put(t, c, 0, want[round])
			requireKeys(t, c, want...) // n1 has applied the write
			killTogether(t, restored)
			for _, putBack := range saved {
				putBack()
			}
			require.Eventually(t, func() bool { return c.Leader(tenantShard) < 0 }, outageMax, 100*time.Millisecond)
			startTogether(t, restored, "--join", join)
			requireKeys(t, c, want...)
		}
	})
}

// The nodes restart after their snapshots, and a node that was not restored remembers that. It has no replica, so it only reveals that
// all three snapshots are older copies. Node IDs are random, so each node has the newest snapshot once.
func TestClusterKeepsTheNewestOfSeveralOlderSnapshots(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 3, "--data-shards", "1")
		hosts := slices.Clone(c.Nodes)
		c.WaitReplicated(t, 0, 3, replicatedMax)
		witness := c.Add(t, "--roles", "gateway")
		var want []string
		for round := range hosts {
			c.WaitReplicated(t, 0, 3, replicatedMax)
			var saved []func()
			for i := range hosts {
				node := (round + i) % len(hosts)
				want = append(want, fmt.Sprint(round, "/", i))
				put(t, c, node, want[len(want)-1])
				require.Eventually(t, func() bool {
					return c.Progress(node, tenantShard) == c.Progress(c.WaitLeader(t, tenantShard, outageMax), tenantShard)
				}, outageMax, 20*time.Millisecond)
				saved = append(saved, snapshotRunning(t, hosts[node]))
			}
			killTogether(t, c.Nodes)
			startTogether(t, hosts)
			witness.Start(t)
			killTogether(t, hosts)
			for _, putBack := range saved {
				putBack()
			}
			startTogether(t, hosts, "--accept-older-copy")
			requireKeys(t, c, want...)
		}
	})
}
