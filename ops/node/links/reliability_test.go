package links

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// setSyncTimes makes the nodes a, b and c the voters of a shard, with the given fsync latencies in milliseconds.
func (c *testCluster) setSyncTimes(millis ...int) {
	voters := []string{"a", "b", "c"}
	for i, id := range voters {
		c.monitors[id].SetHealth(Health{Voters: [][]string{voters}, SyncTime: time.Duration(millis[i]) * time.Millisecond})
	}
}

func (c *testCluster) faults() map[string]Fault {
	faults := make(map[string]Fault)
	for id, m := range c.monitors {
		if fault, _ := m.Unreliable(); fault != "" {
			faults[id] = fault
		}
	}
	return faults
}

func (c *testCluster) isolate(node string) {
	for id := range c.monitors {
		c.cut.Store(node+id, true)
		c.cut.Store(id+node, true)
	}
}

func TestNodeIsAvoidedTwiceAsLongAfterEachNewPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t)
		c.setSyncTimes(1, 1, 1)
		flap := func() float64 {
			c.isolate("a")
			<-time.After(7 * time.Second)
			c.cut.Clear()
			<-time.After(25 * time.Second)
			require.Equal(t, map[string]Fault{"a": FaultCutOff}, c.faults())
			require.True(t, c.monitors["b"].SlowDisk("a"), "older versions must avoid the node too")
			_, remaining := c.monitors["a"].Unreliable()
			return remaining.Minutes()
		}
		for _, minutes := range []float64{1, 2, 4, 8, 16, 16} {
			require.InDelta(t, minutes, flap(), 0.5)
		}
		<-time.After(forgetAfter)
		require.Empty(t, c.faults())
		require.InDelta(t, 1, flap(), 0.5)
	})
}

func TestOutagesOfOtherNodesDoNotMarkANodeAsFaulty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t)
		c.setSyncTimes(1, 1, 1)
		c.isolate("b")
		<-time.After(20 * time.Second)
		require.True(t, c.monitors["a"].ReachedQuorum([]string{"a", "b", "c"}, 15*time.Second))
		c.isolate("c")
		<-time.After(20 * time.Second)
		require.False(t, c.monitors["a"].ReachedQuorum([]string{"a", "b", "c"}, 15*time.Second))
		c.cut.Clear()
		<-time.After(15 * time.Second)
		require.NotContains(t, c.faults(), "a")
	})
}

func TestDiskCountsAsSlowOnlyIfAQuorumOfDisksIsMuchFaster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t)
		for _, millis := range [][]int{{50, 1, 1}, {400, 300, 300}, {250, 250, 1}, {250, 0, 0}} {
			c.setSyncTimes(millis...)
			<-time.After(15 * time.Second)
			require.Empty(t, c.faults(), millis)
		}
		c.setSyncTimes(250, 5, 5)
		<-time.After(15 * time.Second)
		require.Equal(t, map[string]Fault{"a": FaultSlowDisk}, c.faults())
		require.True(t, c.monitors["a"].GivesUpLeaders())
	})
}

func TestAfterAFullNetworkOutageOnlyNodesWithSlowDisksGiveUpLeadership(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t)
		a := c.monitors["a"]
		c.setSyncTimes(1, 1, 1)
		c.isolate("a")
		c.isolate("b")
		<-time.After(7 * time.Second)
		c.cut.Clear()
		<-time.After(15 * time.Second)
		require.Len(t, c.faults(), 3)
		require.Equal(t, []bool{false, true}, []bool{a.GivesUpLeaders(), a.SlowDisk("b")})
		c.setSyncTimes(900, 1, 1)
		<-time.After(10 * time.Second)
		require.Equal(t, []bool{true, false}, []bool{a.GivesUpLeaders(), a.SlowDisk("b")})
	})
}
