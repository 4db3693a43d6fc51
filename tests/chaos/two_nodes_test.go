package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/process"
)

// startTwoNodes starts a cluster in which the first node is the only voter, and the second has non-voting replicas.
func startTwoNodes(t *testing.T, faults bool) *process.Cluster {
	t.Helper()
	c := process.StartCluster(t, process.ClusterConfig{Nodes: 2, Flags: []string{"--data-shards", "1"}, Faults: faults, Disks: true})
	put(t, c, 0, "first")
	require.Eventually(t, func() bool {
		leader := c.Progress(0, tenantShard).Applied
		return leader > 0 && c.Progress(1, tenantShard).Applied >= leader
	}, replicatedMax, 20*time.Millisecond, "the second node gets no replica")
	return c
}

// TestSecondNodeAppliesOnlySyncedWrites slows down the voter's disk. The other node must not apply a write before the voter has
// synced it.
func TestSecondNodeAppliesOnlySyncedWrites(t *testing.T) {
	t.Parallel()
	c := startTwoNodes(t, true)
	kv := c.Client(t, 0).Namespace(c.Info.Namespace).KV
	const delay = 500 * time.Millisecond
	c.SetFaults(t, 0, process.Faults{SyncDelayMS: delay.Milliseconds()})
	require.Eventually(t, func() bool {
		began := time.Now()
		_, err := kv.Put(t.Context(), "slow", nil, nil)
		return err == nil && time.Since(began) >= delay
	}, time.Minute, time.Millisecond, "the disk is not slow")

	second := clientOf(t, c, 1).Namespace(c.Info.Namespace).KV
	for i := range 3 {
		key, began := fmt.Sprint("key/", i), time.Now()
		var writing sync.WaitGroup
		writing.Go(func() { _, _ = kv.Put(t.Context(), key, nil, nil) })
		require.Eventually(t, func() bool {
			found, err := second.Get(t.Context(), key, &flotilla.GetOptions{Serializable: true})
			return err == nil && found != nil
		}, outageMax, time.Millisecond)
		require.GreaterOrEqual(t, time.Since(began), delay, "the second node showed a write that was on no disk")
		writing.Wait()
	}
}

// clientOf returns a client that is configured with the address of only one node.
func clientOf(t *testing.T, c *process.Cluster, node int) *flotilla.Client {
	t.Helper()
	client, err := flotilla.New(flotilla.Config{URL: c.APIURLs(node)[0], APIKey: c.Info.APIKey, DialContext: process.Dial})
	require.NoError(t, err)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// change is a key version that a watch delivered.
type change struct {
	revision   uint64
	key, value string
}

// watchAll collects all changes from the start of the history. It returns when ctx is done, the watch fails, or the given final key
// (last) is written.
func watchAll(ctx context.Context, kv *flotilla.KV, last string) (changes []change) {
	for event, err := range kv.Watch(ctx, flotilla.AllKeys(), &flotilla.WatchOptions{From: 1}) {
		if err != nil {
			break
		}
		if changes = append(changes, change{event.KV.ModRevision, event.KV.Key, string(event.KV.Value)}); event.KV.Key == last {
			break
		}
	}
	return changes
}

// TestTwoNodeClusterStaysConsistentAfterPowerFailures cuts the power of the voter, of the other node or of both, under load. No
// acknowledged write may be lost, and a watch on the second node may show only writes that survive the failure.
func TestTwoNodeClusterStaysConsistentAfterPowerFailures(t *testing.T) {
	t.Parallel()
	rounds := 2
	if process.Slow() {
		rounds = 24
	}
	seed := process.Seed(t)
	random := rand.New(rand.NewPCG(seed, 0))
	c := startTwoNodes(t, true)
	c.SetFaults(t, 0, process.Faults{SyncDelayMS: 20}) // so that most failures come between a write and its sync
	ctx, cancel := context.WithCancel(t.Context())
	var (
		shown    []change
		watching sync.WaitGroup
	)
	defer watching.Wait()
	defer cancel()
	second := clientOf(t, c, 1).Namespace(c.Info.Namespace).KV
	watching.Go(func() { shown = watchAll(ctx, second, "last") })

	l := newLedger()
	for round := range rounds {
		w := startWriters(t, clusterKVs(t, c, 4), l, round, seed)
		moment(random, 200*time.Millisecond, 700*time.Millisecond)
		failing := [][]*process.Process{c.Nodes[:1], c.Nodes, c.Nodes[:1], c.Nodes[1:]}[round%4]
		process.PowerOff(t, failing...)
		for _, node := range failing {
			node.Launch(t)
		}
		for _, node := range failing {
			node.WaitReady(t)
			require.NotContains(t, node.Output(), "damaged")
		}
		require.NoError(t, w.finish())
		l.verify(t, second)
	}
	put(t, c, 0, "last")
	time.AfterFunc(outageMax, cancel)
	happened := watchAll(ctx, clientOf(t, c, 0).Namespace(c.Info.Namespace).KV, "last")
	watching.Wait()
	require.NotEmpty(t, happened)
	require.Equal(t, "last", happened[len(happened)-1].key)
	require.Equal(t, happened, shown)
	require.NotRegexp(t, "another history|diverged from a quorum", c.Nodes[1].Output())
}
