package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// startLoad sends puts and linearizable gets to one node of each region, until the returned function is called. The rates are
// per region.
func (c *regionCluster) startLoad(putsPerSecond, getsPerSecond int) (stop func()) {
	var stopped atomic.Bool
	var loads sync.WaitGroup
	running := func(int) bool { return !stopped.Load() }
	for _, region := range regions {
		kv := c.connectTo(nodesIn(region)[0]).KV
		_, err := kv.Put(c.t.Context(), "key", []byte("value"), nil)
		require.NoError(c.t, err)
		loads.Go(func() { callAtRate(c.t, putsPerSecond, running, putCall(kv)) })
		loads.Go(func() { callAtRate(c.t, getsPerSecond, running, getCall(kv)) })
	}
	return func() {
		stopped.Store(true)
		loads.Wait()
	}
}

// TestMultiRegionClusterToleratesNetworkJitter requires that no election happens, that a short lease in the farthest region stays alive,
// and that a tenant below its rate limit is not throttled. When slow tests are enabled, it runs for ten minutes.
func TestMultiRegionClusterToleratesNetworkJitter(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		duration := 10 * time.Second
		if process.Slow() {
			duration = 10 * time.Minute
		}
		c := startRegionCluster(t, regionConfig{replicas: 5, jitterPercent: 20})
		before, over := c.elections(), time.After(duration)
		ttl := 2 * time.Second
		if !fakeclock.Active() { // a busy machine can delay a renewal for longer than the shortest TTL allows
			ttl = 10 * time.Second
		}
		lease, err := c.connectTo(nodesIn("c")[0]).Leases.Hold(t.Context(), ttl, nil)
		require.NoError(t, err)
		defer c.startLoad(2, 2)()
		if fakeclock.Active() { // on the real clock, a busy machine can delay the rate limiter's token grants
			c.requireNoThrottling()
		}
		<-over
		require.True(t, poll(5*time.Second, func() bool { return c.elections() <= before }), "there was an election")
		require.NoError(t, lease.Err())
		require.NoError(t, lease.Revoke(t.Context()))
	})
}

// elections counts unplanned elections: the sum of the shards' terms, minus the leadership transfers. It is briefly too high
// during a transfer.
func (c *regionCluster) elections() (count int) {
	for _, shard := range c.Status(0).Shards {
		count += int(shard.Term)
	}
	for _, node := range c.Nodes {
		count -= strings.Count(node.Output(), "leadership was handed over")
	}
	return count
}

// requireNoThrottling sends requests at 80% of the tenant's rate limit to each node in turn, and then to all of them. Most of the nodes
// have to fetch their rate limit tokens from another region.
func (c *regionCluster) requireNoThrottling() {
	const rate = 500
	setLimits(c.t, c.Cluster, fmt.Sprint("requests_per_second=", rate), fmt.Sprint("requests_burst=", rate))
	waitLimited(c.t, c.Cluster, rate)
	clients := nodeClients(c.Cluster)
	send := func(to string, at func() int) {
		l := &load{at: at}
		l.send(c.t, clients, rate*80/100, time.Second)
		require.Positive(c.t, l.admitted.Load())
		require.Zero(c.t, l.refused.Load(), "requests to %s were throttled", to)
	}
	for node := range c.Nodes {
		send(fmt.Sprint("n", node+1), func() int { return node })
	}
	send("random nodes", func() int { return rand.IntN(len(c.Nodes)) })
}

// TestRegionsMoveDataUnderLoad moves a namespace to another shard, and then a replica of that shard to another node. With
// FLOTILLA_LARGE_MOVE set, it uses 100 MB. The reads keep a ReadIndex round pending at all times, which makes dragonboat stop
// its heartbeats to non-voting replicas.
func TestRegionsMoveDataUnderLoad(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		megabytes, limit := 2, 5*time.Second
		if os.Getenv("FLOTILLA_LARGE_MOVE") != "" {
			megabytes, limit = 100, time.Minute
		}
		c := startRegionCluster(t, regionConfig{replicas: 3})
		s := clusterSite(t, c.Cluster)
		fillKilobytes(t, c.connectTo(0).KV, megabytes*1000)
		if fakeclock.Active() {
			c.requireNearbyWatches(s.shard(t))
		}
		defer c.startLoad(10, 60)()
		c.requireFreshReads()

		began := time.Now()
		s.move(t)
		t.Logf("%d MB have moved in %v", megabytes, time.Since(began))
		if fakeclock.Active() { // on the real clock, the duration depends on the machine's load
			require.Less(t, time.Since(began), limit)
		}

		shard := s.shard(t)
		from, to := c.nodesOfB(shard)
		began = time.Now()
		c.operate("placement", "move-replica", fmt.Sprint(shard), fmt.Sprint("n", from+1), fmt.Sprint("n", to+1))
		moved := func() bool { return c.Progress(to, uint64(shard)).Applied > 0 && c.isSpread() }
		require.True(t, poll(time.Minute, moved), "the replica does not join")
		t.Logf("a replica has moved in %v", time.Since(began))
	})
}

// requireFreshReads writes values, and reads each one immediately in the farthest region. Under load, the ReadIndex rounds of earlier
// reads complete there before the write has arrived. A read that wrongly reused such a round would return the previous value.
func (c *regionCluster) requireFreshReads() {
	writer, reader := c.connectTo(0).KV, c.connectTo(nodesIn("c")[0]).KV
	for range 5 {
		put, err := writer.Put(c.t.Context(), "fresh", nil, nil)
		require.NoError(c.t, err)
		got, err := reader.Get(c.t.Context(), "fresh", nil)
		require.NoError(c.t, err)
		require.Equal(c.t, put.Revision, got.ModRevision)
	}
}

// nodesOfB returns the node in region b that has a replica of a shard, and the node that has none.
func (c *regionCluster) nodesOfB(shard int) (with, without int) {
	nodes := nodesIn("b")
	if c.Progress(nodes[0], uint64(shard)).Term == 0 {
		slices.Reverse(nodes)
	}
	return nodes[0], nodes[1]
}

// fillKilobytes writes values of 1,000 bytes.
func fillKilobytes(t *testing.T, kv *flotilla.KV, values int) {
	t.Helper()
	const valuesPerTxn = 100
	value := []byte(strings.Repeat("v", 1000))
	inParallel(t, values/valuesPerTxn, 8, func(txn int) error {
		var puts []flotilla.Op
		for i := range valuesPerTxn {
			puts = append(puts, flotilla.OpPut(fmt.Sprintf("fill/%05d/%02d", txn, i), value, nil))
		}
		_, err := kv.Txn(t.Context(), flotilla.Txn{Then: puts})
		return err
	})
}

// requireNearbyWatches replays 1 MB of history through a node without a replica. The node must forward the watch to a replica in its own
// region. Using a replica in another region would take 16 round trips, one per flow control window. The check opens several watches,
// because the replica is chosen at random for each.
func (c *regionCluster) requireNearbyWatches(shard int) {
	_, without := c.nodesOfB(shard)
	kv := c.connectTo(without).KV
	_, err := kv.Put(c.t.Context(), "key", nil, nil) // caches the API key on the node, so that the lookup is not timed
	require.NoError(c.t, err)
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	for range 3 {
		began, events := time.Now(), 0
		for batch, err := range kv.WatchBatches(ctx, flotilla.Prefix("fill/"), &flotilla.WatchOptions{From: 1}) {
			require.NoError(c.t, err)
			if events += len(batch.Events); events >= 1000 {
				break
			}
		}
		c.t.Logf("%d events were delivered in %v", events, time.Since(began))
		require.GreaterOrEqual(c.t, events, 1000)
		require.Less(c.t, time.Since(began), 200*time.Millisecond)
	}
}
