package chaos

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/shards/store/storetest"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	storeFiles = "state/db/*"
	logFiles   = "raft/*/*/log-0/*.log"
)

// storedValues are incompressible, so they can be found in the data files. The small value is stored in an SSTable, and the large value
// in a blob file.
var storedValues = map[string]string{"small": storetest.Noise(80, 1), "large": storetest.Noise(20_000, 2)}

// putStoredValues writes storedValues between padding keys. The padding keeps the values out of the storage blocks that a replica reads
// at startup, so damage to them does not prevent a start.
func putStoredValues(t *testing.T, kv *flotilla.KV) {
	t.Helper()
	for i, prefix := range []string{"a", "b", "c", "d", "w", "x", "y", "z"} {
		_, err := kv.Put(t.Context(), fmt.Sprintf("%s%x", prefix, storetest.Noise(1000, uint64(10+i))), nil, nil)
		require.NoError(t, err)
	}
	for key, value := range storedValues {
		_, err := kv.Put(t.Context(), key, []byte(value), nil)
		require.NoError(t, err)
	}
}

func requireStoredValues(t *testing.T, kv *flotilla.KV, opts *flotilla.GetOptions) {
	t.Helper()
	for key, value := range storedValues {
		found, err := kv.Get(t.Context(), key, opts)
		require.NoError(t, err, key)
		require.Equal(t, value, string(found.Value))
	}
}

// flipBitIn finds the newest file that contains the given text, flips a bit in that text, and returns the file.
func flipBitIn(t *testing.T, node *process.Process, pattern, text string) string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(node.DataDir, pattern))
	require.NoError(t, err)
	for _, path := range slices.Backward(paths) {
		content, _ := os.ReadFile(path) // a running node may have deleted it
		if at := bytes.Index(content, []byte(text)); at >= 0 {
			file, err := os.OpenFile(path, os.O_WRONLY, 0)
			require.NoError(t, err)
			_, err = file.WriteAt([]byte{content[at] ^ 1}, int64(at))
			require.NoError(t, err)
			require.NoError(t, file.Close())
			return path
		}
	}
	require.FailNow(t, "no file has the text", pattern)
	return ""
}

func damageValue(t *testing.T, node *process.Process, pattern, key string) string {
	t.Helper()
	return flipBitIn(t, node, pattern, storedValues[key][30:50])
}

func startWithStoredValues(t *testing.T) *process.Cluster {
	t.Helper()
	c := process.NewCluster(t, 3, "--data-shards", "1")
	c.WaitReplicated(t, 0, 3, replicatedMax)
	putStoredValues(t, c.Client(t, 0).Namespace(c.Info.Namespace).KV)
	c.WaitCaughtUp(t, tenantShard, outageMax)
	result := c.Operate(t, 0, "placement", "snapshot", fmt.Sprint(tenantShard))
	require.Zero(t, result.Code, result.Stderr)
	return c
}

// requireRebuilt sends requests to a node until the node has rebuilt its store, and requires that none fails. It then kills the other
// nodes, and checks that the rebuilt node serves the values from its own store.
func requireRebuilt(t *testing.T, c *process.Cluster, node int) {
	t.Helper()
	kv := clientOf(t, c, node).Namespace(c.Info.Namespace).KV
	pace := time.NewTicker(200 * time.Millisecond)
	defer pace.Stop()
	for count, began := 1, time.Now(); !strings.Contains(c.Nodes[node].Output(), "the store is rebuilt"); count++ {
		require.Less(t, time.Since(began), time.Minute, opsPage(c, node, "/readyz"))
		requireStoredValues(t, kv, nil)
		added, err := kv.Add(t.Context(), "0-counter", 1, nil)
		require.NoError(t, err)
		require.EqualValues(t, count, added.Value)
		<-pace.C
	}
	require.NoDirExists(t, filepath.Join(c.Nodes[node].DataDir, "state/db.damaged"))
	require.Contains(t, opsPage(c, node, "/metrics"), "flotilla_store_damaged 0")
	c.WaitReplicated(t, node, 3, outageMax)
	checked := c.Operate(t, node, "shard", "check")
	require.Zero(t, checked.Code, checked.Stdout)
	for i, other := range c.Nodes {
		if i != node {
			other.Kill(t)
		}
	}
	requireStoredValues(t, kv, &flotilla.GetOptions{Serializable: true})
}

func TestDamagedStoreIsNotRebuiltWhilePlacementIsPaused(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startWithStoredValues(t)
		operate(t, c, 0, "placement", "pause")
		node := c.Nodes[1]
		node.Stop(t)
		damageValue(t, node, storeFiles, "large")
		node.Start(t)
		require.NotZero(t, c.Operate(t, 0, "shard", "check").Code)
		awaitPage(t, c, 1, "/readyz", "placement is paused")

		c.Nodes[2].Stop(t)
		put(t, c, 0, "0-needs-the-vote-of-the-damaged-node")
		c.Nodes[2].Start(t)

		operate(t, c, 0, "placement", "resume")
		requireRebuilt(t, c, 1)
	})
}

// TestDamagedStoreIsRebuilt covers each way in which a node can detect damage.
func TestDamagedStoreIsRebuilt(t *testing.T) {
	t.Parallel()
	for name, damage := range map[string]func(*testing.T, *process.Cluster, *process.Process) (file string){
		"by a read": func(t *testing.T, _ *process.Cluster, node *process.Process) string {
			t.Helper()
			node.Stop(t)
			defer node.Start(t)
			return damageValue(t, node, storeFiles, "large")
		},
		"by a start without the state directory": func(t *testing.T, c *process.Cluster, node *process.Process) string {
			t.Helper()
			require.Zero(t, c.Operate(t, 0, "placement", "snapshot", fmt.Sprint(tenantShard)).Code)
			node.Stop(t)
			state := filepath.Join(node.DataDir, "state")
			require.NoError(t, os.RemoveAll(state))
			node.Start(t)
			return state
		},
		"by a write": func(t *testing.T, c *process.Cluster, node *process.Process) string {
			t.Helper()
			node.Stop(t)
			file := damageValue(t, node, storeFiles, "small")
			node.Start(t)
			_, err := c.Client(t, 0).Namespace(c.Info.Namespace).KV.Put(t.Context(), "small", []byte(storedValues["small"]), nil)
			require.NoError(t, err)
			node.WaitOutput(t, "a replica is stopped because the store is damaged")
			return file
		},
		"by a scrub of the leader": func(t *testing.T, c *process.Cluster, node *process.Process) string {
			t.Helper()
			file := damageValue(t, node, storeFiles, "large")
			checked := c.Operate(t, 0, "shard", "check", fmt.Sprint(tenantShard))
			require.Equal(t, 1, checked.Code)
			require.Contains(t, checked.Stdout, "damaged: "+file)
			return file
		},
	} {
		t.Run(name, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				c := startWithStoredValues(t)
				node := c.WaitLeader(t, tenantShard, outageMax)
				file := damage(t, c, c.Nodes[node])
				requireRebuilt(t, c, node)
				require.Contains(t, c.Nodes[node].Output(), file)
			})
		})
	}
}

// TestRebuildingADamagedStoreSurvivesACrash starts with a store that does not open, and kills the node while it waits for new replicas.
func TestRebuildingADamagedStoreSurvivesACrash(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		if !fakeclock.Active() {
			t.Skip("with a real clock, the rebuild can finish before placement is paused")
		}
		c := startWithStoredValues(t)
		require.Zero(t, c.Operate(t, 0, "placement", "pause").Code)
		node := c.Nodes[1]
		node.Stop(t)
		manifest := flipBitIn(t, node, "state/db/MANIFEST-*", "flotilla")
		node.Start(t)
		awaitPage(t, c, 1, "/readyz", "placement is paused")
		require.Zero(t, c.Operate(t, 0, "placement", "resume").Code)
		node.WaitOutput(t, "is moved aside and rebuilt")
		require.Zero(t, c.Operate(t, 0, "placement", "pause").Code) // pause before placement adds the new replicas
		awaitPage(t, c, 1, "/readyz", "is being rebuilt")
		node.Kill(t)
		require.Zero(t, look(t, c, 1).Shards[0].LastIndex, "flotilla recover reports that the node has nothing")
		node.Start(t)
		awaitPage(t, c, 1, "/readyz", "is being rebuilt")
		requireStoredValues(t, clientOf(t, c, 1).Namespace(c.Info.Namespace).KV, nil)
		require.FileExists(t, filepath.Join(node.DataDir, "state/db.damaged", filepath.Base(manifest)))
		require.Zero(t, c.Operate(t, 0, "placement", "resume").Code)
		requireRebuilt(t, c, 1)
	})
}

// TestStoresAreNotRebuiltIfAMajorityIsDamaged damages the stores of two of three nodes. The second node detects its damage only when the
// first node asks it to check its store.
func TestStoresAreNotRebuiltIfAMajorityIsDamaged(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startWithStoredValues(t)
		c.Nodes[1].Stop(t)
		files := []string{damageValue(t, c.Nodes[0], storeFiles, "large"), damageValue(t, c.Nodes[1], storeFiles, "large")}
		c.Nodes[1].Start(t)
		kv := clientOf(t, c, 1).Namespace(c.Info.Namespace).KV
		for began := time.Now(); !strings.Contains(c.Nodes[1].Output(), files[1]); { // it forwards reads until it has caught up
			require.Less(t, time.Since(began), outageMax)
			requireStoredValues(t, kv, nil)
		}
		awaitPage(t, c, 1, "/readyz", "n1: its store is damaged too")
		awaitPage(t, c, 0, "/readyz", "n2: its store is damaged too")
		require.Eventually(t, func() bool { return c.Leader(tenantShard) == 2 }, 2*replicatedMax, 100*time.Millisecond)
		for i, file := range files {
			require.FileExists(t, file)
			require.Contains(t, opsPage(c, i, "/metrics"), "flotilla_store_damaged 1")
			requireStoredValues(t, clientOf(t, c, i).Namespace(c.Info.Namespace).KV, nil)
			put(t, c, i, "0-later")
			require.Eventually(t, func() bool { return strings.Contains(c.Operate(t, 2, "placement", "status").Stdout, file) }, outageMax, time.Second)
		}
	})
}

// TestSingleNodeClusterSurvivesFileCorruption damages a single-node cluster. A scrub repairs the Raft log from the applied state. Damage
// to the store fails only the reads that need the damaged data.
func TestSingleNodeClusterSurvivesFileCorruption(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 1, "--data-shards", "1")
		node, kv := c.Nodes[0], c.Client(t, 0).Namespace(c.Info.Namespace).KV
		putStoredValues(t, kv)
		damageValue(t, node, logFiles, "small")
		for _, want := range []string{"repaired: ", "intact"} {
			checked := c.Operate(t, 0, "shard", "check")
			require.Zero(t, checked.Code, checked.Stdout)
			require.Contains(t, checked.Stdout, want)
		}
		awaitPage(t, c, 0, "/metrics", "flotilla_raft_log_repairs_total 2") // one repair for the segment and one for the entry
		node.Kill(t)
		node.Start(t)
		requireStoredValues(t, kv, nil)

		node.Stop(t)
		file := damageValue(t, node, storeFiles, "large")
		require.Contains(t, c.Home.Run(t, "recover", "--data-dir", node.DataDir, "--dry-run").Stderr, file)
		node.Start(t, "--scrub-interval", "2s")
		awaitPage(t, c, 0, "/readyz", file)
		_, err := kv.Get(t.Context(), "large", nil)
		require.Error(t, err)
		awaitPage(t, c, 0, "/readyz", "restore a backup")
		require.NotContains(t, opsPage(c, 0, "/readyz?exclude=disk"), "damaged")
		found, err := kv.Get(t.Context(), "small", nil)
		require.NoError(t, err)
		require.Equal(t, storedValues["small"], string(found.Value))
		put(t, c, 0, "0-later")
		require.FileExists(t, file)
	})
}
