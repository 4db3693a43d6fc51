package chaos

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

const (
	logBlockBytes = 4096
	// lengthLagMax is how far the recorded length of a Raft log may lag behind its real length after a power failure.
	lengthLagMax = time.Second
)

// A cut is a function that damages a Raft log segment, from around the given offset to the end of the segment. The offset lies inside a
// batch of entries.
type cut func(t *testing.T, segment string, at int64)

func truncate(round func(int64) int64) cut {
	return func(t *testing.T, segment string, at int64) {
		t.Helper()
		require.NoError(t, os.Truncate(segment, round(at)))
	}
}

func zeroTail(t *testing.T, segment string, at int64) {
	t.Helper()
	content, err := os.ReadFile(segment)
	require.NoError(t, err)
	clear(content[at:])
	require.NoError(t, os.WriteFile(segment, content, 0o600))
}

func batchStart(at int64) int64 { return at / logBlockBytes * logBlockBytes }

var cuts = map[string]cut{
	"inside a batch":      truncate(func(at int64) int64 { return at }),
	"at a batch boundary": truncate(batchStart),
	"at a block boundary": truncate(func(at int64) int64 { return batchStart(at) + logBlockBytes }),
	"to nothing":          truncate(func(int64) int64 { return 0 }),
	"zeroed":              zeroTail,
}

// writeKeys writes 30 keys, and returns them. Each value is large enough that its write occupies two blocks of the Raft log.
func writeKeys(t *testing.T, kv *flotilla.KV) (keys []string) {
	t.Helper()
	for i := range 30 {
		keys = append(keys, fmt.Sprintf("key-%02d-end", i))
		_, err := kv.Put(t.Context(), keys[i], bytes.Repeat([]byte{'v'}, logBlockBytes), nil)
		require.NoError(t, err)
	}
	return keys
}

// cutLog damages the Raft log of a stopped node at the position of the given key, and returns the damaged file.
func cutLog(t *testing.T, node *process.Process, key string, cut cut) string {
	t.Helper()
	segments, err := filepath.Glob(filepath.Join(node.DataDir, "raft/*/*/log-0/*.log"))
	require.NoError(t, err)
	for _, segment := range segments {
		content, err := os.ReadFile(segment)
		require.NoError(t, err)
		if at := bytes.Index(content, []byte(key)); at >= 0 {
			cut(t, segment, int64(at))
			return segment
		}
	}
	require.FailNow(t, "the Raft log does not have "+key)
	return ""
}

// opsPage returns a page of a node's operator port, or "" if the node does not respond.
func opsPage(c *process.Cluster, node int, path string) string {
	response, err := http.Get(c.OpsURL(node) + path)
	if err != nil {
		return ""
	}
	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return string(body)
}

func awaitPage(t *testing.T, c *process.Cluster, node int, path, text string) {
	t.Helper()
	require.Eventually(t, func() bool { return strings.Contains(opsPage(c, node, path), text) }, replicatedMax, 50*time.Millisecond,
		"%s of n%d does not have %q", path, node+1, text)
}

// writeWithoutThird writes to the first two of three nodes while the third is down, and then cuts the power of those two nodes.
func writeWithoutThird(t *testing.T) (c *process.Cluster, keys []string) {
	t.Helper()
	c = process.StartCluster(t, process.ClusterConfig{Nodes: 3, Flags: []string{"--data-shards", "1", "--replace-after", "10s"}, Disks: true})
	c.WaitReplicated(t, 0, 3, replicatedMax)
	put(t, c, 0, "first")
	c.WaitCaughtUp(t, tenantShard, outageMax)
	c.Nodes[2].Stop(t)
	keys = writeKeys(t, c.Client(t, 0).Namespace(c.Info.Namespace).KV)
	// The commit index is synced only with the next log entry. Without this extra write, a power failure would leave the last
	// key uncommitted, and an export would omit it.
	_, err := c.Client(t, 0).Namespace(c.Info.Namespace).Leases.Grant(t.Context(), time.Hour, nil)
	require.NoError(t, err)
	<-time.After(lengthLagMax) // lets the nodes record the length of their logs, so that a truncation is detectable
	process.PowerOff(t, c.Nodes[0], c.Nodes[1])
	return c, keys
}

// TestNodeWithATruncatedLogCannotFormAQuorum shortens the log of one of the two nodes that have the latest writes. The damaged node then
// starts together with the node that missed those writes. Both must wait indefinitely for the intact node.
func TestNodeWithATruncatedLogCannotFormAQuorum(t *testing.T) {
	t.Parallel()
	for name, cut := range cuts {
		if name != "at a batch boundary" && !process.Slow() {
			continue // the tests of shards/raft/raftlog cover every kind of cut
		}
		t.Run(name, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				c, keys := writeWithoutThird(t)
				intact, damaged, behind := c.Nodes[0], c.Nodes[1], c.Nodes[2]
				segment := cutLog(t, damaged, keys[10], cut)
				damaged.Launch(t)
				awaitPage(t, c, 1, "/metrics", "flotilla_damaged_replicas 2")
				require.Contains(t, damaged.Output(), filepath.Base(segment)[:10])
				damaged.Kill(t)
				damaged.Launch(t, "--accept-older-copy") // neither a restart nor this flag lets the damaged node vote
				behind.Launch(t)
				awaitPage(t, c, 1, "/readyz", "flotilla recover")

				// The waiting node logs a message every 10 s. In slow mode, the test waits for enough messages to outlast every timeout
				// that could wrongly end the wait. Those are 20 s for nodes restored from outdated copies, 15 s plus --replace-after for
				// a dead node, and --join-timeout.
				reports := 1
				if process.Slow() {
					reports = 13
				}
				require.Eventually(t, func() bool { return strings.Count(damaged.Output(), "the node is not ready yet") >= reports }, 5*time.Minute, 100*time.Millisecond)
				require.Equal(t, -1, c.Leader(tenantShard))

				intact.Launch(t)
				for _, node := range c.Nodes {
					node.WaitReady(t)
				}
				c.WaitReplicated(t, 1, 3, replicatedMax)
				requireKeys(t, c, append(keys, "first")...)
				for i := range c.Nodes {
					awaitPage(t, c, i, "/metrics", "flotilla_damaged_replicas 0")
					awaitPage(t, c, i, "/metrics", "flotilla_set_aside_replicas 0")
				}
				left, err := filepath.Glob(filepath.Join(damaged.DataDir, "raft/*/*/log-0.damaged*"))
				require.NoError(t, err)
				require.Empty(t, left)
			})
		})
	}
}

// TestIntactReplicaKeepsACopyOfWritesThatTheClusterLost shortens a node's log, and removes the file that records the log's length, so
// that the damage cannot be detected. The cluster continues without the latest writes. The intact node must keep a copy of those writes,
// whether it returns as a member or was removed.
func TestIntactReplicaKeepsACopyOfWritesThatTheClusterLost(t *testing.T) {
	t.Parallel()
	for name, removed := range map[string]bool{"as a member": false, "after its removal": true} {
		if removed && !process.Slow() {
			continue // replacing a node takes most of a minute
		}
		t.Run(name, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				c, keys := writeWithoutThird(t)
				intact := c.Nodes[0]
				segment := cutLog(t, c.Nodes[1], keys[10], cuts["at a batch boundary"])
				require.NoError(t, os.Remove(filepath.Join(filepath.Dir(segment), "length")))
				c.Nodes[1].Launch(t)
				c.Nodes[2].Start(t)
				put(t, c, 2, "later")
				var flags []string
				if removed {
					c.Add(t, "--join", c.PeerAddress(2))
					require.Eventually(t, func() bool { return c.Status(2).NodeState("n1") == "dead" }, replicatedMax, 20*time.Millisecond)
					result := c.Operate(t, 2, "node", "remove", "n1")
					require.Zero(t, result.Code, result.Stderr)
					require.Eventually(t, func() bool { return !strings.Contains(opsPage(c, 1, "/status"), `"n1"`) }, 2*replicatedMax, 50*time.Millisecond)
					flags = []string{"--bootstrap-expect", "3"} // with this flag, a removed node empties its directory
				}
				intact.Launch(t, flags...)

				exported, live := t.TempDir(), c.Info.Tenant+"/"+c.Info.Namespace
				require.Eventually(t, func() bool { // the node sets the replica aside, and then looks up the names of its namespaces
					return strings.Contains(c.Home.Run(t, "recover", "--data-dir", intact.DataDir, "--export", exported).Stdout, live)
				}, 2*replicatedMax, 200*time.Millisecond)
				awaitPage(t, c, 0, "/metrics", "flotilla_set_aside_replicas") // the node may still be starting
				require.Regexp(t, "flotilla_set_aside_replicas [12]", opsPage(c, 0, "/metrics"), "the system shard may have lost writes too")
				restored := c.Operate(t, 2, "backup", "restore", exported, c.Info.Tenant+"/recovered", "--from", live)
				require.Zero(t, restored.Code, restored.Stderr)
				require.Equal(t, append([]string{"first"}, keys...), keysOf(t, clientOf(t, c, 2).Namespace("recovered").KV))

				c.WaitReplicated(t, 0, 3, replicatedMax)
				require.Equal(t, slices.Concat([]string{"first"}, keys[:10], []string{"later"}), keysOf(t, clientOf(t, c, 0).Namespace(c.Info.Namespace).KV))
			})
		})
	}
}

// TestLoneNodeWithDamagedLogIsRecovered checks that a single node with a damaged log fails to start. After `flotilla recover`,
// the node continues with its stored state and the log entries before the damage.
func TestLoneNodeWithDamagedLogIsRecovered(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		stop func(*process.Process, *testing.T)
		left int
	}{
		"after a clean stop, the state has everything": {(*process.Process).Stop, 30},
		"after a crash, only the log had the writes":   {(*process.Process).Kill, 10},
		"the namespace has lost all its writes":        {(*process.Process).Kill, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				node := process.Dev(t, "--data-shards", "2")
				keys := writeKeys(t, node.Client(t).Namespace(node.Info.Namespace).KV)
				seen := issue(t, node.Client(t).Namespace(node.Info.Namespace), "before")
				tt.stop(node, t)
				segment := cutLog(t, node, keys[min(tt.left, 10)], zeroTail)
				before := filesIn(t, node.DataDir)
				node.Launch(t)
				require.Eventually(t, node.HasEnded, replicatedMax, 20*time.Millisecond)
				require.Contains(t, node.Output(), "the Raft log is damaged: "+segment)
				require.Contains(t, node.Output(), "flotilla recover --data-dir "+node.DataDir)
				require.Equal(t, before, filesIn(t, node.DataDir))

				contents := contentsOf(t, node.DataDir)
				looked := node.Home.Run(t, "recover", "--data-dir", node.DataDir, "--dry-run")
				require.Zero(t, looked.Code, looked.Stderr)
				require.Contains(t, looked.Stdout, "The Raft log of these shards is damaged or missing: 1, 2, 3")
				require.Contains(t, looked.Stderr, segment)
				require.Equal(t, contents, contentsOf(t, node.DataDir))
				require.Contains(t, node.Home.Run(t, "recover", "--data-dir", node.DataDir).Stderr, "nothing was changed")
				require.Equal(t, before, filesIn(t, node.DataDir))
				node.Launch(t)
				require.Eventually(t, node.HasEnded, replicatedMax, 20*time.Millisecond, "a dry run must not let the replicas start")
				recovered := node.Home.Run(t, "recover", "--data-dir", node.DataDir, "--yes")
				require.Zero(t, recovered.Code, recovered.Stderr)

				want := keys[:tt.left]
				for _, key := range []string{"later", "next"} {
					node.Start(t)
					requireSkipped(t, node.Client(t).Namespace(node.Info.Namespace), key, seen)
					kv := node.Client(t).Namespace(node.Info.Namespace).KV
					_, err := kv.Put(t.Context(), key, nil, nil)
					require.NoError(t, err)
					want = append(want, key)
					require.Equal(t, want, keysOf(t, kv))
					node.Kill(t)
				}
			})
		})
	}
}

// The intact node is lost permanently. The damaged node has more data than the node that was down, so the cluster is recovered from the
// damaged node.
func TestClusterIsRecoveredFromADamagedNodeAlone(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, keys := writeWithoutThird(t)
		damaged := c.Nodes[1]
		cutLog(t, damaged, keys[20], cuts["inside a batch"])
		report := filepath.Join(t.TempDir(), "n3.json")
		require.NoError(t, os.WriteFile(report, []byte(c.Home.Run(t, "recover", "--data-dir", c.Nodes[2].DataDir, "--dry-run", "-o", "json").Stdout), 0o600))
		recovered := c.Home.Run(t, "recover", "--data-dir", damaged.DataDir, "--with", report, "--yes")
		require.Zero(t, recovered.Code, recovered.Stderr)
		damaged.Start(t)
		for _, i := range []int{0, 2} {
			c.Nodes[i].Wipe(t)
			c.Nodes[i].Start(t, "--join", c.PeerAddress(1))
		}
		c.WaitReplicated(t, 1, 3, replicatedMax)
		put(t, c, 0, "later")
		// keys[19] may be missing too, because the log may have lost the record that marks it as committed.
		have := keysOf(t, clientOf(t, c, 2).Namespace(c.Info.Namespace).KV)
		require.Subset(t, have, append(keys[:19:19], "first", "later"))
		require.NotContains(t, have, keys[20])
	})
}

// TestTwoNodeClusterIsRecoveredFromTheIntactNode damages the log of the only voter. The non-voting replica still has the lost entries.
func TestTwoNodeClusterIsRecoveredFromTheIntactNode(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startTwoNodes(t, false)
		voter, intact := c.Nodes[0], c.Nodes[1]
		keys := writeKeys(t, c.Client(t, 0).Namespace(c.Info.Namespace).KV)
		for shard := uint64(1); shard <= tenantShard; shard++ {
			applied := c.Progress(0, shard).Applied
			require.Eventually(t, func() bool { return c.Progress(1, shard).Applied >= applied }, outageMax, 20*time.Millisecond)
		}
		voter.Kill(t)
		intact.Kill(t)
		cutLog(t, voter, keys[10], cuts["inside a batch"])
		voter.Launch(t)
		awaitPage(t, c, 0, "/readyz", "flotilla recover")
		voter.Kill(t)

		report := filepath.Join(t.TempDir(), "n1.json")
		require.NoError(t, os.WriteFile(report, []byte(c.Home.Run(t, "recover", "--data-dir", voter.DataDir, "--dry-run", "-o", "json").Stdout), 0o600))
		recovered := c.Home.Run(t, "recover", "--data-dir", intact.DataDir, "--with", report, "--yes")
		require.Zero(t, recovered.Code, recovered.Stderr)
		intact.Start(t)
		put(t, c, 1, "later")
		intact.Kill(t)
		intact.Start(t)
		voter.Wipe(t)
		voter.Start(t)
		requireKeys(t, c, append(keys, "first", "later")...)
	})
}

// TestDamagedManifestCausesNoFileDeletion flips a bit in the store's MANIFEST. Pebble mistakes the damaged record for the end of the
// file.
func TestDamagedManifestCausesNoFileDeletion(t *testing.T) {
	t.Parallel()
	node := process.Dev(t, "--data-shards", "1")
	writeKeys(t, node.Client(t).Namespace(node.Info.Namespace).KV)
	node.Stop(t)
	manifests, err := filepath.Glob(filepath.Join(node.DataDir, "state/db/MANIFEST-*"))
	require.NoError(t, err)
	manifest := manifests[len(manifests)-1]
	content, err := os.ReadFile(manifest)
	require.NoError(t, err)
	content[len(content)/3] ^= 1
	require.NoError(t, os.WriteFile(manifest, content, 0o600))
	before := filesIn(t, node.DataDir)
	node.Launch(t)
	require.Eventually(t, node.HasEnded, replicatedMax, 20*time.Millisecond)
	require.Contains(t, node.Output(), "the store is damaged: "+manifest)
	require.Equal(t, before, filesIn(t, node.DataDir))
}

func keysOf(t *testing.T, kv *flotilla.KV) (keys []string) {
	t.Helper()
	for found, err := range kv.Range(t.Context(), flotilla.AllKeys(), nil) {
		require.NoError(t, err)
		keys = append(keys, found.Key)
	}
	return keys
}

// filesIn returns the size of each file in the node's store and Raft log, keyed by path.
func filesIn(t *testing.T, dataDir string) map[string]int64 {
	t.Helper()
	sizes := map[string]int64{}
	for _, part := range []string{"state", "raft"} {
		require.NoError(t, filepath.Walk(filepath.Join(dataDir, part), func(path string, info fs.FileInfo, err error) error {
			if err == nil && !info.IsDir() {
				sizes[path] = info.Size()
			}
			return err
		}))
	}
	return sizes
}

// TestNodeCanBeRecoveredIfItsLogIsLostBeforeTheFirstFlush deletes the Raft log so early that the stored catalog has no record that the
// data shard has started.
func TestNodeCanBeRecoveredIfItsLogIsLostBeforeTheFirstFlush(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node := process.Dev(t, "--data-shards", "1")
		node.Kill(t)
		require.NoError(t, os.RemoveAll(filepath.Join(node.DataDir, "raft")))
		result := node.Home.Run(t, "recover", "--data-dir", node.DataDir, "--yes", "--empty", "2")
		require.Zero(t, result.Code, result.Stderr)
		require.Contains(t, result.Stdout+result.Stderr, "damaged or missing: 1, 2")
		node.Start(t)
		_, err := node.Client(t).Namespace(node.Info.Namespace).KV.Put(t.Context(), "a", nil, nil)
		require.NoError(t, err)
	})
}
