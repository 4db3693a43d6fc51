package chaos

import (
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// looked is the output of `flotilla recover --dry-run -o json`.
type looked struct {
	Node      string
	Obstacles []string
	Shards    []struct {
		Shard          uint64
		LastTerm       uint64   `json:"last_term"`
		LastIndex      uint64   `json:"last_index"`
		CommittedIndex uint64   `json:"committed_index"`
		OtherVoters    []string `json:"other_voters"`
	}
}

// look returns the report of `flotilla recover --dry-run` for a stopped node.
func look(t *testing.T, c *process.Cluster, node int) (found looked) {
	t.Helper()
	before := contentsOf(t, c.Nodes[node].DataDir)
	result := c.Home.Run(t, "recover", "--data-dir", c.Nodes[node].DataDir, "--dry-run", "-o", "json")
	require.Zero(t, result.Code, result.Stderr)
	require.NoError(t, json.Unmarshal([]byte(result.Stdout), &found), result.Stdout)
	require.Equal(t, before, contentsOf(t, c.Nodes[node].DataDir))
	return found
}

// contentsOf returns the modification time and the checksum of each file in a directory, and an empty string for each directory.
func contentsOf(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := make(map[string]string)
	require.NoError(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if files[path] = ""; err != nil || info.IsDir() {
			return err
		}
		data, err := os.ReadFile(path)
		files[path] = fmt.Sprint(info.ModTime(), crc32.ChecksumIEEE(data))
		return err
	}))
	return files
}

// issued holds a revision and a fencing token that a client has seen.
type issued struct {
	revision uint64
	token    uint64
}

// issue makes the namespace issue a new revision and a new fencing token, without leaving a key behind.
func issue(t *testing.T, ns *flotilla.Namespace, name string) issued {
	t.Helper()
	written, err := ns.KV.Put(t.Context(), "issued", nil, nil)
	require.NoError(t, err)
	_, err = ns.KV.Delete(t.Context(), "issued", nil)
	require.NoError(t, err)
	lock, err := ns.Locks.Acquire(t.Context(), name, nil)
	require.NoError(t, err)
	require.NoError(t, lock.Release(t.Context()))
	return issued{written.Revision, lock.Token()}
}

// requireSkipped checks that a recovered namespace issues revisions and fencing tokens far above those that a client saw before the
// recovery. It also checks that the client's watch fails.
func requireSkipped(t *testing.T, ns *flotilla.Namespace, name string, seen issued) {
	t.Helper()
	now := issue(t, ns, name)
	require.Greater(t, now.revision, seen.revision+1e9)
	require.Greater(t, now.token, seen.token+1e9)
	for _, err := range ns.KV.Watch(t.Context(), flotilla.AllKeys(), &flotilla.WatchOptions{From: seen.revision + 1}) {
		require.ErrorAs(t, err, new(*flotilla.CompactedError))
	}
}

// TestClusterIsRecoveredFromItsLastNode follows the steps of "Quorum loss" in docs/operate/troubleshooting.md, and then
// restarts the lost nodes with their old disks.
func TestClusterIsRecoveredFromItsLastNode(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		put(t, c, 0, "first", "second")
		c.WaitCaughtUp(t, tenantShard, outageMax)
		last, lost := c.Nodes[2], c.Nodes[:2]
		refused := c.Home.Run(t, "recover", "--data-dir", last.DataDir)
		require.Contains(t, refused.Stderr, "is using the data directory")
		last.Kill(t)
		seen := issue(t, c.Client(t, 0).Namespace(c.Info.Namespace), "lost")
		found := look(t, c, 2)
		require.Len(t, found.Obstacles, 1)
		require.Contains(t, found.Obstacles[0], "with this node every shard has a quorum: start it normally")

		var old []string // the data directories of the lost nodes, which reappear later
		for _, node := range lost {
			node.Kill(t)
			old = append(old, filepath.Join(t.TempDir(), "old"))
			require.NoError(t, os.Rename(node.DataDir, old[len(old)-1]))
		}

		found = look(t, c, 2)
		require.Empty(t, found.Obstacles)
		require.Equal(t, "n3", found.Node)
		require.Len(t, found.Shards, 4)
		for _, s := range found.Shards {
			require.Equal(t, []string{"n1", "n2"}, s.OtherVoters)
			require.NotZero(t, s.LastTerm)
			require.NotZero(t, s.LastIndex)
		}
		asked := c.Home.Run(t, "recover", "--data-dir", last.DataDir)
		require.NotZero(t, asked.Code)
		require.Contains(t, asked.Stderr, "nothing was changed: use --yes to confirm")
		require.Equal(t, found, look(t, c, 2), "nothing was changed")

		recovered := c.Home.Run(t, "recover", "--data-dir", last.DataDir, "--yes")
		require.Zero(t, recovered.Code, recovered.Stderr)
		require.Contains(t, recovered.Stdout, "Start it as usual")
		again := c.Home.Run(t, "recover", "--data-dir", last.DataDir, "--yes")
		require.NotZero(t, again.Code)
		require.Contains(t, again.Stderr, "node n3 has a quorum on its own: start it normally")

		last.Start(t) // its --join flag still names a lost node
		put(t, c, 2, "third")
		require.Empty(t, c.Status(2).NodeState("n1"), "the lost node must be removed from the cluster")
		acts := c.Home.Run(t, "audit", "list", "--ops-url", c.OpsURL(2), "--operator-token-file", filepath.Join(old[0], "operator.token"))
		require.Contains(t, acts.Stdout, "without n1, n2")

		for i, dir := range old {
			require.Contains(t, c.Refused(t, "--node-name", []string{"n1", "n2"}[i], "--data-dir", dir), "the cluster was recovered without this node")
			require.Contains(t, c.Refused(t, "--node-name", []string{"n1", "n2"}[i], "--data-dir", dir, "--join", c.PeerAddress(2)), "start the node with an empty one")
		}
		for _, node := range lost {
			node.Start(t, "--join", c.PeerAddress(2))
		}
		c.WaitReplicated(t, 2, 3, replicatedMax)
		c.WaitCaughtUp(t, tenantShard, outageMax)
		requireKeys(t, c, "first", "second", "third")
		last.Stop(t) // the new replicas must have the same revisions
		requireSkipped(t, c.Client(t, 0).Namespace(c.Info.Namespace), "later", seen)
	})
}

// TestQuorumRecoveryResumesAfterAKill kills a recovery at arbitrary times. Either the directory is unchanged, or no node can start
// on it until the recovery finishes.
func TestQuorumRecoveryResumesAfterAKill(t *testing.T) {
	t.Parallel()
	c := startCluster(t)
	put(t, c, 0, "first")
	c.WaitCaughtUp(t, tenantShard, outageMax)
	for _, node := range c.Nodes {
		node.Kill(t)
	}
	last := c.Nodes[2]
	begun := filepath.Join(last.DataDir, "recovery.json")
	random := rand.New(rand.NewPCG(process.Seed(t), 0))
	for range 4 {
		command := c.Home.Launch(t, "recover", "--data-dir", last.DataDir, "--yes")
		require.Eventually(t, func() bool {
			_, err := os.Stat(begun)
			return err == nil || command.HasEnded()
		}, outageMax, time.Millisecond)
		moment(random, 0, time.Second)
		command.Kill()
		if _, err := os.Stat(begun); errors.Is(err, fs.ErrNotExist) {
			break // the recovery finished
		}
		require.Contains(t, c.Refused(t, "--node-name", "n3", "--data-dir", last.DataDir), "the recovery of the data directory")
	}
	if _, err := os.Stat(begun); err == nil {
		recovered := c.Home.Run(t, "recover", "--data-dir", last.DataDir, "--yes")
		require.Zero(t, recovered.Code, recovered.Stderr)
	}
	last.Start(t)
	put(t, c, 2, "second")
	_, err := c.Client(t, 2).Namespace(c.Info.Namespace).KV.Get(t.Context(), "first", nil)
	require.NoError(t, err)
}

// startFourNodes starts a cluster in which each node has three of the four shards. The first node has the catalog, but lacks
// one data shard. The second node has all data shards.
func startFourNodes(t *testing.T) (c *process.Cluster, first, second int, lost []int, lacks uint64) {
	t.Helper()
	c = process.NewCluster(t, 4, "--data-shards", "3")
	hosted := make(map[string][]uint64) // shards by node
	require.Eventually(t, func() bool {
		status := c.Status(0)
		if status == nil || !status.Replicated(3) {
			return false
		}
		clear(hosted)
		for _, placed := range status.Placements {
			for _, r := range placed.Replicas {
				hosted[r.NodeID] = append(hosted[r.NodeID], placed.Shard)
			}
		}
		for _, list := range hosted {
			if len(list) != 3 {
				return false
			}
		}
		return len(hosted) == 4
	}, replicatedMax, 50*time.Millisecond)

	first, second = -1, -1
	ids := make([]string, len(c.Nodes))
	for i := range c.Nodes {
		ids[i] = c.Status(i).NodeID
		switch shards := hosted[ids[i]]; {
		case first < 0 && slices.Contains(shards, 1):
			first = i
		case second < 0 && !slices.Contains(shards, 1):
			second = i
		default:
			lost = append(lost, i)
		}
	}
	missing := slices.DeleteFunc([]uint64{2, 3, 4}, func(shard uint64) bool { return slices.Contains(hosted[ids[first]], shard) })
	require.Len(t, missing, 1)
	return c, first, second, lost, missing[0]
}

// TestClusterIsRecoveredFromTwoNodes loses two of four nodes. Each node has replicas of three of the four shards. Neither survivor has
// every shard, but together they do.
func TestClusterIsRecoveredFromTwoNodes(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c, first, second, lost, missing := startFourNodes(t)
		namespaces := []string{c.Info.Namespace, "second", "third"} // one on each shard
		for _, name := range namespaces[1:] {
			made := c.Home.Run(t, "namespace", "create", name, "--api-url", c.APIURLs(0)[0], "--api-key", c.Info.APIKey)
			require.Zero(t, made.Code, made.Stderr)
		}
		for _, name := range namespaces {
			_, err := c.Client(t, 0).Namespace(name).KV.Put(t.Context(), "kept", []byte(name), nil)
			require.NoError(t, err)
		}

		for _, node := range c.Nodes {
			node.Kill(t)
		}
		for _, i := range lost {
			c.Nodes[i].Wipe(t)
		}
		recoverNode := func(node int, flags ...string) process.Result {
			t.Helper()
			return c.Home.Run(t, append([]string{"recover", "--data-dir", c.Nodes[node].DataDir}, flags...)...)
		}
		refused := recoverNode(first, "--yes")
		require.Contains(t, refused.Stderr, "has no usable replica")

		// If the second node had been lost too, the shard that the first node lacks would have to restart empty.
		alone := filepath.Join(t.TempDir(), "alone")
		require.NoError(t, os.CopyFS(alone, os.DirFS(c.Nodes[first].DataDir)))
		emptied := c.Home.Run(t, "recover", "--data-dir", alone, "--empty", strconv.FormatUint(missing, 10), "--yes")
		require.Zero(t, emptied.Code, emptied.Stderr)
		c.Nodes[first].Start(t, "--data-dir", alone)
		gone := 0
		for _, name := range namespaces {
			kv := c.Client(t, first).Namespace(name).KV
			_, err := kv.Get(t.Context(), "kept", nil)
			if errors.Is(err, flotilla.ErrKeyNotFound) {
				gone++
			} else {
				require.NoError(t, err)
			}
			_, err = kv.Put(t.Context(), "new", nil, nil)
			require.NoError(t, err)
		}
		require.Equal(t, 1, gone)
		c.Nodes[first].Kill(t)

		report := filepath.Join(t.TempDir(), "second.json")
		require.NoError(t, os.WriteFile(report, []byte(recoverNode(second, "--dry-run", "-o", "json").Stdout), 0o600))
		recovered := recoverNode(first, "--with", report, "--yes")
		require.Zero(t, recovered.Code, recovered.Stderr)
		require.Contains(t, recovered.Stdout, "--after recovered.json")
		recovered = recoverNode(second, "--after", filepath.Join(c.Nodes[first].DataDir, "recovered.json"), "--yes")
		require.Zero(t, recovered.Code, recovered.Stderr)

		for _, i := range []int{first, second} {
			c.Nodes[i].Launch(t)
		}
		for _, i := range []int{first, second} {
			c.Nodes[i].WaitReady(t)
		}
		for _, i := range lost {
			c.Nodes[i].Start(t, "--join", c.PeerAddress(first))
		}
		c.WaitReplicated(t, first, 3, replicatedMax)
		for _, name := range namespaces {
			kv := c.Client(t, lost[0]).Namespace(name).KV
			kept, err := kv.Get(t.Context(), "kept", nil)
			require.NoError(t, err)
			require.Equal(t, name, string(kept.Value))
			requireSkipped(t, c.Client(t, lost[0]).Namespace(name), "later", issued{revision: kept.ModRevision})
		}
	})
}
