package chaos

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// backUp copies a stopped node's data directory, and returns a function that restores it.
func backUp(t *testing.T, c *process.Cluster, node int) (putBack func()) {
	t.Helper()
	c.WaitCaughtUp(t, tenantShard, outageMax) // so that the copy contains every write
	p := c.Nodes[node]
	p.Stop(t)
	copied := filepath.Join(t.TempDir(), "copy")
	require.NoError(t, os.CopyFS(copied, os.DirFS(p.DataDir)))
	p.Start(t)
	c.WaitReplicated(t, node, 3, replicatedMax)
	return func() {
		p.Wipe(t)
		require.NoError(t, os.CopyFS(p.DataDir, os.DirFS(copied)))
	}
}

func put(t *testing.T, c *process.Cluster, node int, keys ...string) {
	t.Helper()
	kv := c.Client(t, node).Namespace(c.Info.Namespace).KV
	for _, key := range keys {
		_, err := kv.Put(t.Context(), key, nil, nil)
		require.NoError(t, err)
	}
}

// requireKeys requires that each node has these keys and no others.
func requireKeys(t *testing.T, c *process.Cluster, want ...string) {
	t.Helper()
	slices.Sort(want)
	for i := range c.Nodes {
		var have []string
		for kv, err := range c.Client(t, i).Namespace(c.Info.Namespace).KV.Range(t.Context(), flotilla.AllKeys(), nil) {
			require.NoError(t, err)
			have = append(have, kv.Key)
		}
		require.Equal(t, want, have, "n%d", i+1)
	}
}

// TestClusterRecoversAfterTwoNodesAreRestoredFromOldDataDirectories restores two of three nodes from outdated copies of their data
// directories. If the third node is running, the cluster keeps that node's newer writes. Otherwise the restored nodes continue without
// those writes, and the third node adopts their state when it returns.
func TestClusterRecoversAfterTwoNodesAreRestoredFromOldDataDirectories(t *testing.T) {
	t.Parallel()
	for name, late := range map[string]bool{"the third node is running": false, "the third node starts later": true} {
		t.Run(name, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				c := startCluster(t)
				put(t, c, 0, "first")
				putBack := []func(){backUp(t, c, 0)}
				put(t, c, 0, "second")
				putBack = append(putBack, backUp(t, c, 1))
				want := []string{"first", "second"}
				for i := range 20 {
					put(t, c, 2, fmt.Sprint("third/", i))
					if !late {
						want = append(want, fmt.Sprint("third/", i))
					}
				}
				for _, node := range c.Nodes {
					node.Kill(t)
				}
				for i, back := range putBack {
					back()
					c.Nodes[i].Launch(t)
				}
				if !late {
					c.Nodes[2].Launch(t)
				}
				for i := range putBack {
					c.Nodes[i].WaitReady(t)
				}
				put(t, c, 0, "new")
				if late {
					require.Contains(t, c.Nodes[0].Output()+c.Nodes[1].Output(), "restored from older copies")
					c.Nodes[2].Launch(t)
				}
				c.Nodes[2].WaitReady(t)
				c.WaitReplicated(t, 2, 3, replicatedMax)
				c.WaitCaughtUp(t, tenantShard, outageMax)
				requireKeys(t, c, append(want, "new")...)
			})
		})
	}
}

// If one node is restored from an outdated copy and another node is down, the cluster waits indefinitely, because the absent node may
// have newer writes.
func TestSingleRestoredNodeWaitsForAbsentPeer(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		put(t, c, 0, "first")
		putBack := backUp(t, c, 0)
		c.Nodes[1].Stop(t)
		put(t, c, 2, "second")
		for _, i := range []int{0, 2} {
			c.Nodes[i].Kill(t)
		}
		putBack()
		for _, i := range []int{0, 1} {
			c.Nodes[i].Launch(t)
		}
		// The node logs this message every 10 s. Three messages show that it has waited beyond 20 s, the timeout after which a majority
		// of restored nodes would continue without the absent node.
		require.Eventually(t, func() bool {
			return strings.Count(c.Nodes[0].Output(), "the node is not ready yet") >= 3
		}, 2*time.Minute, 100*time.Millisecond)
		require.Equal(t, -1, c.Leader(tenantShard))
		c.Nodes[2].Launch(t)
		for _, node := range c.Nodes {
			node.WaitReady(t)
		}
		c.WaitReplicated(t, 0, 3, replicatedMax)
		requireKeys(t, c, "first", "second")
	})
}

// forgetOthers edits a stopped node's directory.json so that only each shard's first replica is listed as a voter. This simulates a node
// that exited before it learned that the other replicas were promoted.
func forgetOthers(t *testing.T, node *process.Process) {
	t.Helper()
	name := filepath.Join(node.DataDir, "directory.json")
	data, err := os.ReadFile(name)
	require.NoError(t, err)
	var file struct {
		FormatVersion int            `json:"format_version"`
		Directory     map[string]any `json:"directory"`
	}
	require.NoError(t, json.Unmarshal(data, &file))
	placements, ok := file.Directory["placements"].(map[string]any)
	require.True(t, ok, "%s", data)
	for _, placed := range placements {
		placement, _ := placed.(map[string]any)
		replicas, _ := placement["replicas"].([]any)
		for _, r := range replicas {
			if replica, _ := r.(map[string]any); replica["replicaId"] != "1" {
				replica["state"] = "REPLICA_STATE_ADDING"
			}
		}
	}
	revision, _ := file.Directory["revision"].(string)
	known, err := strconv.Atoi(revision)
	require.NoError(t, err)
	file.Directory["revision"] = strconv.Itoa(known - 1)
	data, err = json.Marshal(file)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(name, data, 0o600))
}

// The node is restored from a copy of its data directory that was taken while it had the only replica of each shard. Even so, the node
// must not become the leader without its peers.
func TestNodeRestoredToItsSingleNodeStateWaitsForItsPeers(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 1, "--data-shards", "1")
		put(t, c, 0, "first")
		first := c.Nodes[0]
		first.Stop(t)
		copied := filepath.Join(t.TempDir(), "copy")
		require.NoError(t, os.CopyFS(copied, os.DirFS(first.DataDir)))
		first.Start(t)
		c.Add(t)
		c.Add(t)
		c.WaitReplicated(t, 0, 3, replicatedMax)
		put(t, c, 0, "second")
		for _, node := range c.Nodes {
			node.Kill(t)
		}
		first.Wipe(t)
		require.NoError(t, os.CopyFS(first.DataDir, os.DirFS(copied)))
		first.Launch(t, "--bootstrap=false", "--join", c.PeerAddress(2))
		require.Eventually(t, func() bool {
			return strings.Contains(first.Output(), "the node is not ready yet")
		}, replicatedMax, 20*time.Millisecond)
		require.Equal(t, -1, c.Leader(tenantShard))
		forgetOthers(t, c.Nodes[2])
		c.Nodes[2].Launch(t)
		require.Eventually(t, func() bool {
			return strings.Contains(first.Output(), "this data directory is an older copy")
		}, replicatedMax, 20*time.Millisecond)
		c.Nodes[1].Launch(t)
		for _, node := range c.Nodes {
			node.WaitReady(t)
		}
		c.WaitReplicated(t, 0, 3, replicatedMax)
		requireKeys(t, c, "first", "second")
	})
}

// The nodes of a `flotilla dev` cluster get new ports at each start, and find each other through the first node. The cluster must still
// recover if that first node is restored from an outdated copy.
func TestDevClusterRestartsWithAnOldDataDirectory(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		flags := []string{"--nodes", "3", "--data-shards", "1"}
		dev := process.Dev(t, flags...)
		waitReplicated := func() {
			t.Helper()
			require.Eventually(t, func() bool {
				response, err := http.Get(dev.Info.OpsURL + "/status")
				if err != nil {
					return false
				}
				defer response.Body.Close()
				status := process.ClusterStatus{}
				return json.NewDecoder(response.Body).Decode(&status) == nil && status.Replicated(3)
			}, replicatedMax, 20*time.Millisecond)
		}
		waitReplicated()
		dev.Stop(t)
		first, copied := filepath.Join(dev.DataDir, "n1"), filepath.Join(t.TempDir(), "copy")
		require.NoError(t, os.CopyFS(copied, os.DirFS(first)))
		dev.Start(t, flags...)
		_, err := dev.Client(t).Namespace(dev.Info.Namespace).KV.Put(t.Context(), "kept", nil, nil)
		require.NoError(t, err)
		// All three nodes must have started. A node that missed this entire run could not detect that the copy is outdated. See
		// docs/operate/troubleshooting.md.
		require.Len(t, dev.Info.APIURLs, 3)
		for _, url := range dev.Info.APIURLs {
			client, err := flotilla.New(flotilla.Config{URL: url, APIKey: dev.Info.APIKey, DialContext: process.Dial})
			require.NoError(t, err)
			require.Eventually(t, func() bool {
				_, err := client.Namespace(dev.Info.Namespace).KV.Get(t.Context(), "kept", &flotilla.GetOptions{Serializable: true})
				return err == nil
			}, replicatedMax, 20*time.Millisecond)
			require.NoError(t, client.Close())
		}
		dev.Stop(t)
		require.NoError(t, os.RemoveAll(first))
		require.NoError(t, os.CopyFS(first, os.DirFS(copied)))
		dev.Start(t, flags...)
		_, err = dev.Client(t).Namespace(dev.Info.Namespace).KV.Get(t.Context(), "kept", nil)
		require.NoError(t, err)
		waitReplicated()
	})
}
