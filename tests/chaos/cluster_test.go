package chaos

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	// tenantShard is the shard of the tenant's namespace: the first data shard.
	tenantShard = 2
	// replicatedMax is how long a cluster may take to become fully replicated again.
	replicatedMax = time.Minute
	// gapMax is the expected maximum write pause after a leader is killed on an idle machine. Longer pauses are logged in detail.
	gapMax = 1500 * time.Millisecond
	// outageMax is the maximum write pause on a heavily loaded machine. It also bounds replica catch-up and stream responses.
	outageMax = 30 * time.Second
)

// startCluster starts three nodes and waits until every shard has a replica on each.
func startCluster(t *testing.T, flags ...string) *process.Cluster {
	t.Helper()
	c := process.NewCluster(t, 3, append([]string{"--data-shards", "3"}, flags...)...)
	c.WaitReplicated(t, 0, 3, replicatedMax)
	return c
}

// clusterKVs creates key-value clients, each of which tries a different node first.
func clusterKVs(t *testing.T, c *process.Cluster, n int) []*flotilla.KV {
	t.Helper()
	var kvs []*flotilla.KV
	for i := range n {
		kvs = append(kvs, c.Client(t, i%len(c.Nodes)).Namespace(c.Info.Namespace).KV)
	}
	return kvs
}

// pulse is a type that runs background writers, counts their successful writes and records their errors.
type pulse struct {
	stop context.CancelFunc
	done sync.WaitGroup

	mu       sync.Mutex
	answered int
	failed   []error
}

// startPulse starts one background writer for each of the given clients. The writers run until they are stopped.
func startPulse(t *testing.T, kvs []*flotilla.KV) *pulse {
	t.Helper()
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	p := &pulse{stop: cancel}
	for id, kv := range kvs {
		p.done.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				_, err := kv.Put(context.WithoutCancel(ctx), fmt.Sprintf("pulse/%d", id), fmt.Append(nil, n), nil)
				p.note(err)
			}
		})
	}
	t.Cleanup(func() { p.end() })
	return p
}

func (p *pulse) note(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		p.failed = append(p.failed, err)
		return
	}
	p.answered++
}

func (p *pulse) end() (calls int, failed []error) {
	p.stop()
	p.done.Wait()
	return p.answered, p.failed
}

// gap returns the time until a newly started write gets a response, or outageMax if none does.
func (l *ledger) gap() time.Duration {
	began := time.Now()
	l.mu.Lock()
	l.mark, l.firstBegun = began, timed{}
	l.mu.Unlock()
	ticker := time.NewTicker(time.Millisecond)
	defer ticker.Stop()
	for time.Since(began) < outageMax {
		<-ticker.C
		l.mu.Lock()
		answered := l.firstBegun.answered
		l.mu.Unlock()
		if !answered.IsZero() {
			return answered.Sub(began)
		}
	}
	return outageMax
}

// TestWritesResumeWhenTheLeaderDies repeatedly kills the shard leader under load. No acknowledged write may be lost or applied
// twice. Writes resume in about a second, and the pause is logged. Each restarted node must catch up before the next kill.
func TestWritesResumeWhenTheLeaderDies(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		kills := 2
		if process.Slow() {
			kills = 30
		}
		seed := process.Seed(t)
		random := rand.New(rand.NewPCG(seed, 0))
		c := startCluster(t)
		l := newLedger()
		var gaps []time.Duration
		for round := range kills {
			w := startWriters(t, clusterKVs(t, c, 6), l, round, seed)
			moment(random, 50*time.Millisecond, 500*time.Millisecond)
			leader := c.WaitLeader(t, tenantShard, replicatedMax)
			c.Nodes[leader].Kill(t)
			a := startAccount(c, tenantShard)
			gap := l.gap()
			gaps = append(gaps, gap)
			if account := a.stop(); gap > gapMax {
				t.Logf("writes paused for %s. The shard's state on each node:\n%s", gap.Round(time.Millisecond), account)
				c.LogOutputs(t)
			}
			require.Less(t, gap, outageMax, "writes did not resume")
			moment(random, 0, 500*time.Millisecond)
			c.Nodes[leader].Start(t)
			require.NoError(t, w.finish())
			before := l.outcomes()
			l.verify(t, clusterKVs(t, c, 1)[0])
			t.Logf("round %d: killed n%d, writes resumed after %s; %s", round, leader+1, gap.Round(time.Millisecond), before)
			c.WaitReplicated(t, leader, 3, replicatedMax)
			c.WaitCaughtUp(t, tenantShard, outageMax)
		}
		slices.Sort(gaps)
		t.Logf("write pause: median %s, maximum %s, over %d kills", gaps[len(gaps)/2], gaps[len(gaps)-1], kills)
	})
}

// TestWipedNodeGetsNewReplicas deletes a node's data under load. After the node restarts, the cluster must restore its replicas
// automatically.
func TestWipedNodeGetsNewReplicas(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		seed := process.Seed(t)
		c := startCluster(t)
		l := newLedger()
		w := startWriters(t, clusterKVs(t, c, 6), l, 0, seed)
		moment(rand.New(rand.NewPCG(seed, 1)), 200*time.Millisecond, 700*time.Millisecond)
		wiped := 2
		c.Nodes[wiped].Kill(t)
		c.Nodes[wiped].Wipe(t)
		started := time.Now()
		c.Nodes[wiped].Start(t)
		c.WaitReplicated(t, wiped, 3, replicatedMax)
		t.Logf("all replicas were restored after %s", time.Since(started).Round(time.Millisecond))
		// The new replicas vote, so the cluster survives the loss of another node.
		other := (wiped + 1) % 3
		c.Nodes[other].Kill(t)
		moment(rand.New(rand.NewPCG(seed, 2)), time.Second, 2*time.Second)
		require.NoError(t, w.finish())
		l.verify(t, c.Client(t, wiped).Namespace(c.Info.Namespace).KV)
		t.Log(l.outcomes())
	})
}

// TestRollingRestartFailsNoCall restarts each node in turn under load. No call may fail with the default retries.
func TestRollingRestartFailsNoCall(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		p := startPulse(t, clusterKVs(t, c, 12))
		for i, node := range c.Nodes {
			began := time.Now()
			node.Stop(t)
			stopped := time.Since(began)
			node.Start(t)
			c.WaitReplicated(t, i, 3, replicatedMax)
			t.Logf("n%d: stopped within %s, back after %s", i+1, stopped.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
		}
		calls, failed := p.end()
		require.Empty(t, failed)
		require.Positive(t, calls)
		t.Logf("%d calls, none failed", calls)
	})
}

// TestReplicaWithoutItsLogIsReplaced deletes a node's Raft logs, but keeps its other files. The cluster must replace the node's replicas
// with new replicas that have new IDs.
func TestReplicaWithoutItsLogIsReplaced(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		seed := process.Seed(t)
		c := startCluster(t)
		l := newLedger()
		w := startWriters(t, clusterKVs(t, c, 4), l, 0, seed)
		before := c.Status(0).ReplicasOf(tenantShard)
		lost := 1
		c.Nodes[lost].Kill(t)
		require.NoError(t, os.RemoveAll(filepath.Join(c.Nodes[lost].DataDir, "raft")))
		c.Nodes[lost].Start(t)
		require.Eventually(t, func() bool {
			status := c.Status(lost)
			if status == nil || !status.Replicated(3) {
				return false
			}
			for id := range status.ReplicasOf(tenantShard) {
				if _, ok := before[id]; !ok {
					return true // a new replica ID
				}
			}
			return false
		}, replicatedMax, 20*time.Millisecond, "the node's replicas were not replaced")
		require.NoError(t, w.finish())
		l.verify(t, c.Client(t, lost).Namespace(c.Info.Namespace).KV)
	})
}

// TestNodeRestoredFromAnOldDataDirectoryIsRebuilt restores an older copy of a node's data directory under load. It runs two rounds, with
// and without an extra graceful restart after the copy is taken. The restored replicas have lost acknowledged entries, so they must be
// replaced, unless a new leader resends those entries first.
func TestNodeRestoredFromAnOldDataDirectoryIsRebuilt(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		seed := process.Seed(t)
		c := startCluster(t)
		l := newLedger()
		w := startWriters(t, clusterKVs(t, c, 4), l, 0, seed)
		random := rand.New(rand.NewPCG(seed, 1))
		moment(random, 200*time.Millisecond, 700*time.Millisecond)
		put := 2
		node := c.Nodes[put]
		copied := filepath.Join(t.TempDir(), "copy")
		for _, again := range []bool{true, false} {
			node.Kill(t)
			require.NoError(t, os.RemoveAll(copied))
			require.NoError(t, os.CopyFS(copied, os.DirFS(node.DataDir)))
			node.Start(t)
			c.WaitReplicated(t, put, 3, replicatedMax)
			if again {
				node.Stop(t)
				node.Start(t)
			}
			before := c.Status(0).ReplicasOf(tenantShard)
			term := c.Progress(0, tenantShard).Term
			copyHas := max(c.Progress(0, tenantShard).Applied, c.Progress(1, tenantShard).Applied) // the copy has no later entry
			require.Eventually(t, func() bool { return c.Progress(put, tenantShard).Applied > copyHas }, outageMax, 20*time.Millisecond,
				"the node has applied no write since the copy was taken")
			moment(random, 0, 500*time.Millisecond)
			node.Kill(t)
			node.Wipe(t)
			require.NoError(t, os.CopyFS(node.DataDir, os.DirFS(copied)))
			node.Start(t)
			require.Eventually(t, func() bool {
				status := c.Status(put)
				// The placement controller may transfer leadership in the meantime. A new leader does not know that the restored replica
				// had acknowledged the lost entries, so it simply resends them.
				restored := c.Progress(put, tenantShard)
				caughtUp := restored.Term > term && restored.Applied > copyHas
				return status != nil && status.Replicated(3) && (caughtUp || !maps.Equal(before, status.ReplicasOf(tenantShard)))
			}, replicatedMax, 20*time.Millisecond, "the node's replicas were neither replaced nor brought up to date")
		}
		require.NoError(t, w.finish())
		l.verify(t, c.Client(t, put).Namespace(c.Info.Namespace).KV)
	})
}

// TestNodeRestoredFromAnOldDataDirectoryCannotFormAQuorum restores a node from an older copy of its data directory. Meanwhile, the only
// node that still has the latest writes is down. The two running nodes must not continue without those writes unless an operator allows
// it.
func TestNodeRestoredFromAnOldDataDirectoryCannotFormAQuorum(t *testing.T) {
	t.Parallel()
	for name, it := range map[string]struct{ lost, first, released bool }{
		"the up-to-date node returns":     {},
		"the up-to-date node is lost":     {lost: true},
		"the older copy starts first":     {first: true},
		"the copy is of an older version": {released: true},
	} {
		t.Run(name, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				c := startCluster(t)
				third, behind, older := c.Nodes[0], c.Nodes[1], c.Nodes[2]
				kv := c.Client(t, 0).Namespace(c.Info.Namespace).KV
				_, err := kv.Put(t.Context(), "before", nil, nil)
				require.NoError(t, err)
				older.Stop(t)
				copied := filepath.Join(t.TempDir(), "copy")
				require.NoError(t, os.CopyFS(copied, os.DirFS(older.DataDir)))
				if it.released {
					require.NoError(t, os.Remove(filepath.Join(copied, "starts.json")))
					require.NoError(t, os.Remove(filepath.Join(copied, "starts.json.copy")))
				}
				require.Eventually(t, func() bool { return c.Status(1).NodeState("n3") == "draining" }, replicatedMax, 20*time.Millisecond)
				older.Start(t)
				c.WaitReplicated(t, 1, 3, replicatedMax)
				behind.Stop(t) // this node knows that n3 restarted after the copy was taken, so it can detect the outdated copy
				for i := range 20 {
					_, err := kv.Put(t.Context(), fmt.Sprint("after/", i), nil, nil)
					require.NoError(t, err)
				}
				third.Kill(t)
				older.Kill(t)
				older.Wipe(t)
				require.NoError(t, os.CopyFS(older.DataDir, os.DirFS(copied)))

				order := []int{1, 2}
				if it.first {
					order = []int{2, 1}
				}
				for _, i := range order {
					c.Nodes[i].Launch(t)
					require.Eventually(t, func() bool { s := c.Status(i); return s != nil }, replicatedMax, 20*time.Millisecond)
				}
				require.Eventually(t, func() bool { return strings.Contains(older.Output(), "this data directory is an older copy") },
					replicatedMax, 20*time.Millisecond, "the node did not log that its data directory is outdated")
				want := 21
				if it.lost {
					older.Kill(t)
					older.Start(t, "--accept-older-copy")
					want = 1
				} else {
					third.Start(t)
					c.WaitReplicated(t, 2, 3, replicatedMax)
				}
				behind.WaitReady(t)
				older.WaitReady(t)
				have := 0
				for _, err := range c.Client(t, 2).Namespace(c.Info.Namespace).KV.Range(t.Context(), flotilla.AllKeys(), nil) {
					require.NoError(t, err)
					have++
				}
				require.Equal(t, want, have)
			})
		})
	}
}

// TestClusterRestartsWithOneOldDataDirectory restarts all nodes on new ports. One node starts from an older copy of its data directory,
// and knows no current peer address.
func TestClusterRestartsWithOneOldDataDirectory(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		older := c.Nodes[0]
		older.Stop(t)
		copied := filepath.Join(t.TempDir(), "copy")
		require.NoError(t, os.CopyFS(copied, os.DirFS(older.DataDir)))
		older.Start(t)
		c.WaitReplicated(t, 1, 3, replicatedMax)
		kv := c.Client(t, 1).Namespace(c.Info.Namespace).KV
		for i := range 20 {
			_, err := kv.Put(t.Context(), fmt.Sprint(i), nil, nil)
			require.NoError(t, err)
		}
		for _, node := range c.Nodes {
			node.Stop(t)
		}
		older.Wipe(t)
		require.NoError(t, os.CopyFS(older.DataDir, os.DirFS(copied)))
		c.Move(t)
		for _, node := range c.Nodes {
			node.Launch(t)
		}
		for _, node := range c.Nodes {
			node.WaitReady(t)
		}
		c.WaitReplicated(t, 0, 3, replicatedMax)
		have := 0
		for _, err := range c.Client(t, 0).Namespace(c.Info.Namespace).KV.Range(t.Context(), flotilla.AllKeys(), nil) {
			require.NoError(t, err)
			have++
		}
		require.Equal(t, 20, have)
	})
}

// TestNodeWithoutQuorumServesLocalData kills all three nodes and restarts only one. That node must authenticate callers and serve
// serializable reads and watches from its local state.
func TestNodeWithoutQuorumServesLocalData(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		put(t, c, 0, "kept")
		c.WaitCaughtUp(t, tenantShard, outageMax)
		for _, node := range c.Nodes {
			node.Kill(t)
		}
		c.Nodes[0].Launch(t)
		kv := c.Client(t, 0).Namespace(c.Info.Namespace).KV
		require.Eventually(t, func() bool {
			have, err := kv.Get(t.Context(), "kept", &flotilla.GetOptions{Serializable: true})
			return err == nil && have != nil
		}, replicatedMax, 20*time.Millisecond)
		for event, err := range kv.Watch(t.Context(), flotilla.Prefix("kept"), &flotilla.WatchOptions{From: 1}) {
			require.NoError(t, err)
			require.Equal(t, "kept", event.KV.Key)
			break
		}
		// A call that needs a quorum gets a retryable error, not a cancellation.
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, c.APIURLs(0)[0]+"/v1/kv/kept", nil)
		require.NoError(t, err)
		request.Header.Set("Authorization", "Bearer "+c.Info.APIKey)
		response, err := http.DefaultClient.Do(request)
		require.NoError(t, err)
		defer response.Body.Close()
		require.Contains(t, []int{http.StatusServiceUnavailable, http.StatusGatewayTimeout}, response.StatusCode)
	})
}

// TestDeadNodeIsReplaced kills a node permanently while a spare node is available.
func TestDeadNodeIsReplaced(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		seed := process.Seed(t)
		c := startCluster(t, "--replace-after", "10s")
		spare := c.Add(t)
		l := newLedger()
		w := startWriters(t, clusterKVs(t, c, 4), l, 0, seed)
		c.WaitReplicated(t, 3, 3, replicatedMax) // some replicas move to the new node
		c.Nodes[2].Kill(t)
		require.Eventually(t, func() bool { return c.Status(3).NodeState("n3") == "dead" }, replicatedMax, 20*time.Millisecond)
		c.WaitReplicated(t, 3, 3, replicatedMax) // counts only active nodes
		require.NoError(t, w.finish())
		l.verify(t, c.Client(t, 3).Namespace(c.Info.Namespace).KV)
		// The dead node can restart, although its replicas have been replaced.
		c.Nodes[2].Start(t)
		c.WaitReplicated(t, 2, 3, replicatedMax)
		spare.Stop(t)
	})
}

// TestNodesRestartWithNewAddresses restarts all nodes on new ports, so every address that the peers and the catalog have is
// stale.
func TestNodesRestartWithNewAddresses(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		kv := c.Client(t, 0).Namespace(c.Info.Namespace).KV
		_, err := kv.Put(t.Context(), "kept", []byte("here"), nil)
		require.NoError(t, err)
		for _, node := range c.Nodes {
			node.Stop(t)
		}
		c.Move(t)
		for _, node := range c.Nodes {
			node.Launch(t)
		}
		for _, node := range c.Nodes {
			node.WaitReady(t)
		}
		for i := range c.Nodes {
			found, err := c.Client(t, i).Namespace(c.Info.Namespace).KV.Get(t.Context(), "kept", nil)
			require.NoError(t, err)
			require.Equal(t, "here", string(found.Value))
		}
	})
}
