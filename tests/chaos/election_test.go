package chaos

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/internal/testkit/simdisk"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// timedCluster measures elections on the fake clock.
type timedCluster struct {
	*process.Cluster
	t       *testing.T
	network *faultnet.Network
}

func startTimedCluster(t *testing.T, nodes int, flags ...string) timedCluster {
	t.Helper()
	if !fakeclock.Active() || !faultnet.Supported() {
		t.Skip("it measures durations, which depend on the load with a real clock")
	}
	network := process.NewNetwork(t)
	flags = append(flags, "--data-shards", "1", "--replicas", fmt.Sprint(nodes))
	c := process.StartCluster(t, process.ClusterConfig{Nodes: nodes, Flags: flags, Network: network})
	c.WaitReplicated(t, 0, nodes, replicatedMax)

	// Initially, the first node leads both shards. Wait until one leader has moved to another node, so that tests that count Raft terms
	// do not mistake that transfer for an election.
	for deadline := time.Now().Add(time.Minute); c.WaitLeader(t, 1, time.Minute) == c.WaitLeader(t, tenantShard, time.Minute); {
		require.True(t, time.Now().Before(deadline), "the leaders are not balanced")
		<-time.After(time.Second)
	}
	return timedCluster{c, t, network}
}

// delaySyncs slows down every node's Raft log. The delays differ slightly, so that the nodes do not run in lockstep.
func (c timedCluster) delaySyncs(delay time.Duration) {
	for i := range c.Nodes {
		c.delaySyncsOf(i, delay+delay*time.Duration(i)/100)
	}
}

func (c timedCluster) delaySyncsOf(node int, delay time.Duration) {
	inprocess.DiskOf(c.Nodes[node]).Inject(func(op simdisk.Op) error {
		if op.Kind == simdisk.Sync && strings.Contains(op.Path, "/log-0/") {
			stallUntil(time.After(delay), op)
		}
		return nil
	})
}

// keepWriting runs several writers through each node, so that no disk is idle. Each write must succeed within the timeout.
func (c timedCluster) keepWriting(timeout time.Duration) (stop func()) {
	running, cancel := context.WithCancel(c.t.Context())
	var writers sync.WaitGroup
	for i := range 3 * len(c.Nodes) {
		kv := c.Client(c.t, i%len(c.Nodes)).Namespace(c.Info.Namespace).KV
		writers.Go(func() {
			for running.Err() == nil {
				<-time.After(time.Duration(200+37*i) * time.Millisecond)
				ctx, cancel := context.WithTimeout(c.t.Context(), timeout)
				_, err := kv.Put(ctx, fmt.Sprint(i), nil, nil)
				if cancel(); err != nil {
					c.t.Errorf("write: %v", err)
				}
			}
		})
	}
	return func() { cancel(); writers.Wait() }
}

// keepCatalogBusy writes to the system shard, so that the nodes keep syncing their Raft logs to disk while the data shard has no leader.
func (c timedCluster) keepCatalogBusy(node int) (stop func()) {
	running, cancel := context.WithCancel(c.t.Context())
	client := clientOf(c.t, c.Cluster, node)
	var writers sync.WaitGroup
	writers.Go(func() {
		for ; running.Err() == nil; <-time.After(300 * time.Millisecond) {
			name := fmt.Sprint("busy-", time.Now().UnixMilli())
			writers.Go(func() { _ = client.CreateNamespaces(running, name) }) // only the load matters
		}
	})
	return func() { cancel(); writers.Wait() }
}

// failover returns the time from a failure of the leader until another node has acknowledged a write.
func (c timedCluster) failover(fail func(leader int)) time.Duration {
	leader := c.WaitLeader(c.t, tenantShard, time.Minute)
	kv := clientOf(c.t, c.Cluster, (leader+1)%len(c.Nodes)).Namespace(c.Info.Namespace).KV
	var failing sync.WaitGroup // a simulated kill acts at once, but returns seconds later
	defer failing.Wait()
	began := time.Now()
	failing.Go(func() { fail(leader) })
	<-time.After(time.Millisecond)
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	_, err := kv.Put(ctx, "failover", nil, nil)
	require.NoError(c.t, err)
	return time.Since(began)
}

func (c timedCluster) kill(node int) { c.Nodes[node].Kill(c.t) }

func (c timedCluster) medianFailover(fail func(leader int)) time.Duration {
	operate(c.t, c.Cluster, 0, "placement", "pause")
	var times []time.Duration
	for range 5 {
		times = append(times, c.failover(fail))
		c.network.Heal()
		for _, node := range c.Nodes {
			if node.HasEnded() {
				node.Launch(c.t)
			}
			node.WaitReady(c.t)
		}
		<-time.After(5 * time.Second)
	}
	slices.Sort(times)
	c.t.Logf("failovers: %v", times)
	return times[len(times)/2]
}

func requireSlowButAvailable(t *testing.T, syncTime time.Duration, flags ...string) {
	t.Helper()
	c := startTimedCluster(t, 3, flags...)
	var leases []*flotilla.Lease
	for first := range c.Nodes {
		lease, err := c.Client(t, first).Namespace(c.Info.Namespace).Leases.Hold(t.Context(), 15*time.Second, nil)
		require.NoError(t, err)
		leases = append(leases, lease)
		// A replica's first read also compares its history with the other replicas, which is not measured here.
		kv := clientOf(t, c.Cluster, first).Namespace(c.Info.Namespace).KV
		_, err = kv.Put(t.Context(), "0", nil, nil)
		require.NoError(t, err)
		_, err = kv.Get(t.Context(), "0", nil)
		require.NoError(t, err)
	}
	abandoned := leaseCluster{c.Cluster, t}.grant(45 * time.Second)
	term := c.Progress(0, tenantShard).Term

	c.delaySyncs(syncTime)
	stop := c.keepWriting(10 * time.Second)
	var readers sync.WaitGroup
	for node := range c.Nodes {
		kv := clientOf(t, c.Cluster, node).Namespace(c.Info.Namespace).KV
		readers.Go(func() {
			<-time.After(15 * time.Second)
			for range 3 {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second+10*syncTime)
				_, err := kv.Get(ctx, "0", nil)
				if cancel(); err != nil {
					t.Errorf("read: %v", err)
				}
			}
		})
	}
	<-time.After(time.Minute)
	readers.Wait()
	stop()
	c.delaySyncs(0)

	for i, lease := range leases {
		require.NoError(t, lease.Err())
		require.NotContains(t, c.Nodes[i].Output(), "cannot renew the liveness lease")
	}
	require.Equal(t, term, c.Progress(0, tenantShard).Term)
	require.False(t, leaseCluster{c.Cluster, t}.exists(abandoned), "an unrenewed lease must still expire while the disks are slow")
}

func TestWritesSucceedOnSlowDisks(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) { requireSlowButAvailable(t, 400*time.Millisecond) })
}

func TestWritesSucceedOnVerySlowDisksWithALongerElectionTimeout(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) { requireSlowButAvailable(t, 2*time.Second, "--election-timeout", "10s") })
}

// A leader with a slow disk still sends heartbeats in time, so no follower starts an election. The leader must hand over leadership on
// its own.
func TestLeaderWithAVerySlowDiskHandsOverLeadership(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startTimedCluster(t, 3)
		operate(t, c.Cluster, 0, "placement", "pause")
		slow := c.WaitLeader(t, tenantShard, time.Minute)
		space := clientOf(t, c.Cluster, (slow+1)%3).Namespace(c.Info.Namespace)
		defer c.keepWriting(15 * time.Second)()
		c.delaySyncsOf(slow, 1500*time.Millisecond)
		defer c.delaySyncs(0)

		<-time.After(15 * time.Second)
		require.NotEqual(t, slow, c.WaitLeader(t, tenantShard, time.Second))
		term := c.Progress((slow+1)%3, tenantShard).Term
		for range 30 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_, err := writeAndRead(ctx, space)
			cancel()
			require.NoError(t, err)
			<-time.After(time.Second)
		}
		require.Equal(t, term, c.Progress((slow+1)%3, tenantShard).Term, "leadership does not return")
	})
}

func TestNodesWithSlowDisksElectALeaderWithoutASplitVote(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startTimedCluster(t, 3)
		operate(t, c.Cluster, 0, "placement", "pause")
		c.delaySyncs(400 * time.Millisecond)
		defer c.keepWriting(10 * time.Second)()
		<-time.After(3 * time.Second)
		term := c.Progress(0, tenantShard).Term
		t.Logf("failover: %v", c.failover(c.kill))
		require.Equal(t, term+1, c.Progress(c.WaitLeader(t, tenantShard, time.Minute), tenantShard).Term)
	})
}

// On slow disks, an election takes so long that randomized timeouts alone often let both followers campaign together.
func TestSlowDisksCauseNoSplitVoteAfterTheLeaderIsCutOff(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startTimedCluster(t, 3)
		operate(t, c.Cluster, 0, "placement", "pause")
		var elections []uint64
		for range 12 {
			for node := range c.Nodes {
				c.delaySyncsOf(node, 390*time.Millisecond)
			}
			stop := c.keepWriting(time.Minute)
			<-time.After(3 * time.Second)
			leader := c.WaitLeader(t, tenantShard, time.Minute)
			follower := (leader + 1) % 3
			term := c.Progress(follower, tenantShard).Term
			stopCatalog := c.keepCatalogBusy(follower)
			c.failover(func(int) {
				c.network.SetBetween(leader, follower, faultnet.Condition{Cut: true})
				c.network.SetBetween(leader, (leader+2)%3, faultnet.Condition{Cut: true})
			})
			elections = append(elections, c.Progress(follower, tenantShard).Term-term)
			c.network.Heal()
			c.delaySyncs(0)
			stop()
			stopCatalog()
			<-time.After(3 * time.Second)
		}
		require.Equal(t, slices.Repeat([]uint64{1}, len(elections)), elections)
	})
}

func TestKilledLeaderIsReplacedBeforeTheElectionTimeout(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		for _, nodes := range []int{3, 5} {
			c := startTimedCluster(t, nodes)
			require.Less(t, c.medianFailover(c.kill), time.Second)
			for _, node := range c.Nodes {
				node.Kill(t)
			}
		}
	})
}

func TestUnresponsiveLeaderIsReplacedWithinFiveSeconds(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startTimedCluster(t, 3)
		for name, cut := range map[string]func(from, to int, _ faultnet.Condition){"cut off": c.network.SetBetween, "receives nothing": c.network.Set} {
			require.Less(t, c.medianFailover(func(leader int) {
				cut((leader+1)%3, leader, faultnet.Condition{Cut: true})
				cut((leader+2)%3, leader, faultnet.Condition{Cut: true})
			}), 5*time.Second, name)
		}
	})
}
