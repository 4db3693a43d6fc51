package links

import (
	"bytes"
	"context"
	"log/slog"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/pacing"
)

// testCluster has the nodes a, b, c and d, with one port each.
type testCluster struct {
	t        *testing.T
	monitors map[string]*Monitor
	// cut is a map with a key such as "ab" for each link that drops all bytes. The pausedUntil map holds the time at which each node's
	// pause ends.
	cut, pausedUntil sync.Map
	// smallMTU has a key for each link that drops large writes.
	smallMTU sync.Map
	// dialed is the sequence number of the last connection. The field named forgotten is a threshold: connections with a sequence number
	// up to that value drop all bytes.
	dialed, forgotten atomic.Int64
	// delay is how many nanoseconds each write takes.
	delay atomic.Int64
}

func startCluster(t *testing.T) *testCluster {
	t.Helper()
	c := &testCluster{t: t, monitors: make(map[string]*Monitor)}
	for _, id := range []string{"a", "b", "c", "d"} {
		c.monitors[id] = New(testNode{c, id}, slog.New(slog.DiscardHandler))
	}
	for _, m := range c.monitors {
		go m.Run(t.Context(), "peer")
	}
	<-time.After(2500 * time.Millisecond)
	return c
}

func endpoint(id string) Endpoint { return Endpoint{Node: id, Port: "peer", Address: id} }

type testNode struct {
	*testCluster
	id string
}

func (n testNode) Self() string { return n.id }

func (n testNode) Endpoints() (list []Endpoint) {
	for id := range n.monitors {
		if id != n.id {
			list = append(list, endpoint(id))
		}
	}
	return list
}

func (n testNode) Dial(_ context.Context, to Endpoint) (net.Conn, error) {
	client, server := net.Pipe()
	number := n.dialed.Add(1)
	go n.monitors[to.Node].Serve(n.t.Context(), testConn{server, testNode{n.testCluster, to.Node}, n.id + to.Node, number})
	return testConn{client, n, n.id + to.Node, number}, nil
}

func (testNode) Handshake(_ context.Context, raw net.Conn, _ Endpoint) (net.Conn, error) {
	return raw, nil
}

func (testNode) Restored(Endpoint) {}

type testConn struct {
	net.Conn
	owner  testNode
	link   string
	number int64
}

func (c testConn) Write(b []byte) (int, error) {
	value, _ := c.owner.pausedUntil.Load(c.owner.id)
	if until, ok := value.(time.Time); ok {
		pacing.Sleep(c.owner.t.Context(), time.Until(until))
	}
	if delay := c.owner.delay.Load(); delay > 0 {
		pacing.Sleep(c.owner.t.Context(), time.Duration(delay))
	}
	_, small := c.owner.smallMTU.Load(c.link)
	if _, cut := c.owner.cut.Load(c.link); cut || small && len(b) > 8900 || c.number <= c.owner.forgotten.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// dialB opens a connection from a to b, and returns a flag that is set once it is closed.
func (c *testCluster) dialB() (closed *atomic.Bool) {
	client, server := net.Pipe()
	conn, err := c.monitors["a"].Dial(c.t.Context(), "b", func(context.Context) (net.Conn, error) { return client, nil })
	require.NoError(c.t, err)
	c.t.Cleanup(func() { _ = conn.Close() })
	closed = new(atomic.Bool)
	go func() {
		_, _ = server.Read(make([]byte, 1))
		closed.Store(true)
	}()
	return closed
}

func TestSilentlyDroppedConnectionsAreClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t)
		closed := c.dialB()
		c.forgotten.Store(c.dialed.Load())
		<-time.After(4 * time.Second)
		require.True(t, closed.Load())
		require.Empty(t, c.monitors["a"].Broken())
	})
}

func TestLinkThatDropsLargePacketsIsReportedAsBroken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t)
		c.smallMTU.Store("ab", true)
		<-time.After(7 * time.Second)
		for range 60 {
			require.Len(t, c.monitors["a"].Broken(), 1)
			<-time.After(time.Second)
		}
		require.NotEmpty(t, c.monitors["a"].Broken()[0].Via)
	})
}

func TestLinkProbesCarryNodeHealthInformation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t)
		a := c.monitors["a"]
		c.monitors["b"].SetHealth(Health{SlowDisk: true, UnavailableShards: []uint64{7}})
		<-time.After(probeInterval)
		require.Equal(t, []bool{true, false, true, false}, []bool{a.SlowDisk("b"), a.SlowDisk("c"), a.ShardUnavailable(7), a.ShardUnavailable(8)})
	})
}

func TestLinksToAFrequentlyPausedNodeAreNotReportedAsBroken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t)
		closed := c.dialB()
		random := rand.New(rand.NewPCG(1, 2))
		for range 200 {
			pause := time.Duration(random.Int64N(int64(8 * time.Second)))
			c.pausedUntil.Store("b", time.Now().Add(pause))
			<-time.After(pause + time.Duration(random.Int64N(int64(300*time.Millisecond))))
			require.Empty(t, c.monitors["a"].Broken())
			require.False(t, closed.Load())
		}
	})
}

func TestTrafficOfAFlappingLinkStaysRoutedThroughAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t)
		a := c.monitors["a"]
		for range 5 {
			c.cut.Store("ab", true)
			<-time.After(4 * time.Second)
			require.Len(t, a.Broken(), 1)
			c.cut.Clear()
			<-time.After(10 * time.Second)
			require.Len(t, a.Broken(), 1)
			require.Equal(t, 1, c.monitors["d"].CutFrom("b"))
		}
		<-time.After(15 * time.Second)
		require.Empty(t, a.Broken())
		require.Zero(t, c.monitors["d"].CutFrom("b"))
	})
}

func TestTrafficIsReroutedWhenTheForwardingNodeFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t)
		a := c.monitors["a"]
		c.cut.Store("ab", true)
		<-time.After(4 * time.Second)
		relay := a.Broken()[0].Via
		c.pausedUntil.Store(relay, time.Now().Add(time.Hour))
		<-time.After(4 * time.Second)
		require.Equal(t, []Broken{{From: "a", To: "b", Port: "peer", Via: map[string]string{"c": "d", "d": "c"}[relay]}}, a.Broken())
	})
}

func TestBrokenLinkWithNoAlternativeRouteIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t)
		for _, link := range []string{"ab", "cb", "db"} {
			c.cut.Store(link, true)
		}
		<-time.After(30 * time.Second)
		require.False(t, c.monitors["a"].Reachable("b"))
		require.Contains(t, c.monitors["b"].Broken(), Broken{From: "a", To: "b", Port: "peer"})
	})
}

func TestTunnelsConnectOnlyToClusterMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t)
		for _, to := range []Endpoint{endpoint("unknown"), {Node: "b", Port: "ops"}, {Node: "c", Port: "ops"}} {
			_, err := c.monitors["a"].tunnel(t.Context(), to, endpoint("c"))
			require.Error(t, err)
		}
	})
}

func TestOversizedMessageIsRejected(t *testing.T) {
	_, err := read(bytes.NewReader([]byte{1, 0, 0, 0}))
	require.ErrorContains(t, err, "exceeds the limit")
}

func TestNodesAtTheEndsOfALinkAreTheFirstToSeeItsRecovery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t)
		c.cut.Store("ab", true)
		<-time.After(10 * time.Second)
		c.cut.Clear()
		require.Eventually(t, func() bool { return c.monitors["a"].CutFrom("a")+c.monitors["b"].CutFrom("b") == 0 }, time.Minute, time.Second)
		require.Equal(t, 1, c.monitors["c"].CutFrom("a"))
	})
}

func TestRoundTripsAreMeasuredOnDirectLinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t)
		c.delay.Store(int64(10 * time.Millisecond))
		c.cut.Store("ab", true)
		<-time.After(2 * roundTripSamples * probeInterval)
		c.pausedUntil.Store("c", time.Now().Add(probeInterval+probeInterval/2)) // a pause must not increase the node's measured round trip
		<-time.After(2 * probeInterval)
		require.Equal(t, map[string]time.Duration{"c": 20 * time.Millisecond, "d": 20 * time.Millisecond}, c.monitors["a"].RoundTrips())
	})
}
