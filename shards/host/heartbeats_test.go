package host_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/shards/host"
)

// away disconnects a node, and then commits the given number of entries, which the node's replica misses.
func (g *group) away(name string, leader *host.Host, lacks int) (key, value string) {
	g.t.Helper()
	g.network.Cut(nodeID(name), true)
	value = strings.Repeat("v", 8<<10)
	for i := range lacks {
		key = fmt.Sprint(i)
		g.put([]*host.Host{leader}, key, value)
	}
	return key, value
}

// startReads runs ReadIndex rounds on a node continuously, until the returned function is called.
func (g *group) startReads(h *host.Host) (end func()) {
	const readers = 8
	ctx, cancel := context.WithCancel(g.t.Context())
	var reading sync.WaitGroup
	for range readers {
		reading.Go(func() {
			for ctx.Err() == nil {
				_ = h.Current(ctx, dataShard)  // errors are ignored, because reads may fail briefly
				<-time.After(time.Millisecond) // lets the fake clock advance
			}
		})
	}
	end = func() {
		cancel()
		reading.Wait()
	}
	g.t.Cleanup(end)
	return end
}

// Each ReadIndex round sends a heartbeat to all replicas, and the engine resends all missing entries whenever a lagging replica
// responds. Reads during a replica's catch-up must not multiply that traffic, or the leader would do nothing else.
func TestCatchUpRarelyResendsEntries(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		const lacks, timesMax = 400, 20
		g := newGroup(t, host.Config{})
		n1, _, n3 := g.three()
		key, value := g.away("03", n1, lacks)
		end := g.startReads(n1)
		before := g.network.Entries(nodeID("03"))
		// With this delay, many ReadIndex rounds begin before the node responds to the first one.
		g.network.Slow(nodeID("03"), 30*time.Millisecond)
		g.network.Cut(nodeID("03"), false)
		require.Equal(t, value, g.get(n3, key))
		sent := g.network.Entries(nodeID("03")) - before
		end()
		require.GreaterOrEqual(t, sent, lacks)
		require.Less(t, sent, timesMax*lacks, "the missing entries were resent too many times")
	})
}

// A slow replica responds to many heartbeats at once. Rereading the log for each response would block all shards on the leader's node.
func TestBurstOfHeartbeatResponsesResendsEntriesOnce(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		const lacks, timesMax = 100, 5
		g := newGroup(t, host.Config{})
		n1, _, n3 := g.three()
		key, value := g.away("03", n1, lacks)
		before := g.network.Entries(nodeID("03"))
		g.network.Slow(nodeID("03"), 3*time.Second)
		g.network.Cut(nodeID("03"), false)
		<-time.After(20 * time.Second)
		g.network.Slow(nodeID("03"), 0)
		require.Equal(t, value, g.get(n3, key))
		sent := g.network.Entries(nodeID("03")) - before
		require.GreaterOrEqual(t, sent, lacks)
		require.Less(t, sent, timesMax*lacks, "the missing entries were resent too many times")
	})
}

// If the lagging replica is the only follower left, it must still complete the quorum for reads and writes.
func TestLaggingReplicaCountsTowardTheQuorum(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		g := newGroup(t, host.Config{})
		n1, _, n3 := g.three()
		key, value := g.away("03", n1, 200)
		g.startReads(n1)
		g.network.Cut(nodeID("02"), true)
		g.network.Cut(nodeID("03"), false)
		require.Equal(t, value, g.get(n1, key))
		g.put([]*host.Host{n1, n3}, key, "after")
		require.Equal(t, "after", g.get(n3, key))
	})
}
