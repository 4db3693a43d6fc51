package chaos

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/inprocess"
)

func TestOnlyTheFirstDisconnectionOfAFlappingRegionPausesWrites(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("it measures durations, which depend on the load with a real clock")
		}
		s := &regionSchedule{regionCluster: startRegionCluster(t, regionConfig{replicas: 3})}
		kv := s.connectTo(nodesIn("b")[0]).KV
		longestWrite := func(period time.Duration) (longest time.Duration) {
			for end := time.Now().Add(period); time.Now().Before(end); <-time.After(200 * time.Millisecond) {
				began := time.Now()
				_, err := kv.Put(t.Context(), "key", nil, nil)
				require.NoError(t, err)
				longest = max(longest, time.Since(began))
			}
			return longest
		}
		longestWrite(time.Second)
		// The region is cut off three times, and stays connected for the given time after each cut. After a cut, leaders avoid the region
		// for a backoff period. The 75 s interval is longer than the initial backoff.
		for i, up := range []time.Duration{30 * time.Second, 75 * time.Second, time.Second} {
			s.cutOff(preferredRegion)
			pause := longestWrite(7 * time.Second)
			s.restoreLinks()
			pause = max(pause, longestWrite(up))
			require.Equal(t, i == 0, pause > time.Second, "cut %d paused writes for %s", i+1, pause)
		}
	})
}

func TestUnreliableNodeGivesUpLeadership(t *testing.T) {
	t.Parallel()
	for fault, begin := range map[string]func(c timedCluster, node int){
		"slow_disk": func(c timedCluster, node int) { c.delaySyncsOf(node, 250*time.Millisecond) },
		"packet_loss": func(c timedCluster, node int) {
			c.network.SetBetween(node, (node+1)%3, faultnet.Condition{Loss: 0.2})
			c.network.SetBetween(node, (node+2)%3, faultnet.Condition{Loss: 0.2})
		},
	} {
		t.Run(fault, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				c := startTimedCluster(t, 3)
				operate(t, c.Cluster, 0, "placement", "pause")
				bad := c.WaitLeader(t, tenantShard, time.Minute)
				good := (bad + 1) % 3
				defer c.keepWriting(time.Minute)()
				begin(c, bad)

				within := 30 * time.Second
				if fault == "packet_loss" {
					within = 10 * time.Minute // random losses can make several transfers time out, and each doubles the backoff
				}
				require.True(t, poll(within, func() bool { return c.WaitLeader(t, tenantShard, time.Minute) != bad }))
				<-time.After(5 * time.Second) // the other follower may learn the new term later
				term := c.Progress(good, tenantShard).Term
				<-time.After(30 * time.Second)
				require.Equal(t, term, c.Progress(good, tenantShard).Term)
				require.Contains(t, opsPage(c.Cluster, bad, "/metrics"), "\nflotilla_node_unreliable 1")
				require.Contains(t, opsPage(c.Cluster, good, "/metrics"), "\nflotilla_node_unreliable 0")
				require.Contains(t, c.Operate(t, good, "status", "-o", "json").Stdout, "node_unreliable")

				c.network.Heal()
				c.delaySyncs(0)
				require.True(t, poll(3*time.Minute, func() bool { return c.WaitLeader(t, tenantShard, time.Minute) == bad }))
			})
		})
	}
}
