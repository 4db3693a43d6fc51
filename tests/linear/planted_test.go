package linear

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/clients/verify"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestPlantedStaleReadBugIsFound partitions a node while clients use all nodes. The linearizability checker must accept the resulting
// history. The test then injects a bug that makes nodes serve linearizable reads without contacting the leader. The checker must reject
// the new history.
func TestPlantedStaleReadBugIsFound(t *testing.T) {
	t.Parallel()
	const (
		checkedMax, uncheckedMax = 5, 10
		checkTimeout             = 30 * time.Second
	)
	seed := process.Seed(t)
	c, network := startCluster(t)
	rounds, unchecked := 0, 0
	// On a busy machine, so many calls time out that the check does not finish. Such a round is inconclusive, so the next one
	// gives its calls more time.
	conclusiveRound := func() (porcupine.CheckResult, []porcupine.Operation) {
		for ; ; unchecked++ {
			require.Less(t, unchecked, uncheckedMax, "too many rounds were not checked in time")
			history := roundWithNodeCutOff(t, c, network, seed, rounds, 500*time.Millisecond<<min(unchecked, 3))
			rounds++
			result := porcupine.CheckOperationsTimeout(verify.KeysModel(), history, checkTimeout)
			t.Logf("round %d has %d calls: %s", rounds, len(history), result)
			if result != porcupine.Unknown {
				return result, history
			}
		}
	}
	if result, history := conclusiveRound(); result != porcupine.Ok {
		requireLinearizable(t, history) // fails, and saves a visualization
	}
	for node := range nodes {
		c.SetFaults(t, node, process.Faults{StaleReads: true})
	}
	for range checkedMax {
		if result, _ := conclusiveRound(); result == porcupine.Illegal {
			return
		}
	}
	require.FailNow(t, "stale reads were not noticed")
}

// roundWithNodeCutOff calls all nodes while a follower is partitioned, and returns the history. Each round uses its own keys.
func roundWithNodeCutOff(t *testing.T, c *process.Cluster, network *faultnet.Network, seed uint64, round int, timeout time.Duration) []porcupine.Operation {
	t.Helper()
	leader := c.WaitLeader(t, tenantShard, recoverMax)
	w := &verify.Workload{
		Ports: clusterPorts(t, c), Seed: seed + uint64(round), Callers: 18, Readers: 9, Calls: math.MaxInt64,
		// The pause between calls limits the number of writes with unknown outcomes, because many such writes make the linearizability
		// check slow.
		Rest: 5 * time.Millisecond, Timeout: timeout, Start: time.Now(),
	}
	w.Epoch.Store(int64(round))
	callers := begin(t, w)
	answered(t, callers, 500)
	for other := range nodes {
		network.SetBetween((leader+1)%nodes, other, faultnet.Condition{Cut: true})
	}
	answered(t, callers, 1000)
	network.Heal()
	c.WaitReplicated(t, leader, nodes, recoverMax)
	return settled(t, c.Client(t, leader).Namespace(c.Info.Namespace).KV, callers.finish(t))
}

// The answered function waits until a workload has made the given number of additional calls.
func answered(t *testing.T, w *running, calls int64) {
	t.Helper()
	made := w.Made.Load()
	for upTo := made + calls; made < upTo; made = w.Made.Load() { // keep waiting as long as the workload makes progress
		require.Eventually(t, func() bool { return w.Made.Load() > made }, time.Minute, time.Millisecond)
	}
}

// TestPlantedFencingBugIsFound makes a node ignore fencing tokens, so former lock holders and leaders can still write. The checker
// must detect both cases.
func TestPlantedFencingBugIsFound(t *testing.T) {
	t.Parallel()
	c := process.StartCluster(t, process.ClusterConfig{Nodes: 1, Flags: []string{"--data-shards", "1"}, Faults: true})
	c.SetFaults(t, 0, process.Faults{UnfencedPuts: true})
	kv := c.Client(t, 0).Namespace(c.Info.Namespace).KV
	require.Eventually(t, func() bool {
		_, err := kv.Put(t.Context(), "a", nil, &flotilla.PutOptions{Fence: &flotilla.Fence{Lock: "free", Token: 1}})
		return err == nil
	}, time.Minute, time.Millisecond, "the node still enforces fencing tokens")

	require.NoError(t, c.Client(t, 0).CreateNamespaces(t.Context(), contended, elected))
	on, seen := stages(t, c, process.Seed(t)), ""
	for _, contention := range []*verify.Contention{
		verify.StartContention(t.Context(), on(contended), "locks", 4, verify.Exclusive, verify.Shared, verify.Counted),
		verify.StartContention(t.Context(), on(elected), "elections", 2, verify.Election),
	} {
		f := contention.Finish(t.Context(), verify.Bounds{Patience: recoverMax, CheckTime: 5 * time.Minute})
		require.Equal(t, verify.Violated, f.Verdict, f.Seen)
		seen += strings.Join(f.Seen, "\n")
	}
	for _, kind := range []verify.LineKind{verify.Exclusive, verify.Shared, verify.Counted, verify.Election} {
		require.Contains(t, seen, "["+kind.String()+"-", "old holders wrote, and it was not noticed")
	}
}
