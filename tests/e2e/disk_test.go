package e2e

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/ops/data/datadir"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestFullDiskRejectsWritesButServesReads simulates a full disk by setting --disk-reserve-bytes higher than the free space.
func TestFullDiskRejectsWritesButServesReads(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node := process.Dev(t)
		curlOf(node).put(t, "/v1/kv/k", "kept").ok(t)
		node.Stop(t)

		node.Start(t, "--disk-reserve-bytes", "1000000000000000000")
		c := curlOf(node)
		refused := c.put(t, "/v1/kv/k", "lost")
		refused.refused(t, http.StatusInsufficientStorage, flotillav1.Reason_REASON_DISK_FULL)
		require.NotEmpty(t, refused.header.Get("Retry-After"))
		c.delete(t, "/v1/kv/k").refused(t, http.StatusInsufficientStorage, flotillav1.Reason_REASON_DISK_FULL)
		require.Equal(t, "kept", c.get(t, "/v1/kv/k").ok(t).body, "reads are served")
		kv := node.Client(t).Namespace(node.Info.Namespace).KV
		_, err := kv.Put(t.Context(), "k", []byte("lost"), nil)
		require.ErrorIs(t, err, flotilla.ErrDiskFull)
		require.False(t, flotilla.OutcomeUnknown(err))
		require.Equal(t, tryAgain, node.Home.Run(t, "kv", "put", "k", "lost").Code)
		require.NoError(t, kv.Compact(t.Context(), 2), "compaction is allowed because it frees space")
		operators := curl{base: node.Info.OpsURL}
		notReady := operators.get(t, "/readyz")
		require.Equal(t, http.StatusServiceUnavailable, notReady.status)
		require.Contains(t, notReady.body, "disk")

		node.Stop(t)
		free, err := datadir.FreeBytes(node.DataDir)
		require.NoError(t, err)
		node.Start(t, "--disk-reserve-bytes", fmt.Sprint(free/2*3))
		c = curlOf(node)
		c.put(t, "/v1/kv/other", "lost").refused(t, http.StatusInsufficientStorage, flotillav1.Reason_REASON_DISK_FULL)
		c.delete(t, "/v1/kv/k").ok(t)
		c.get(t, "/v1/kv/k").refused(t, http.StatusNotFound, flotillav1.Reason_REASON_KEY_NOT_FOUND)

		node.Stop(t)
		node.Start(t, "--disk-reserve-bytes", "1048576")
		c = curlOf(node)
		c.put(t, "/v1/kv/k", "new").ok(t)
	})
}

// TestBootstrapFailsOnAFullDisk checks that bootstrapping on a full disk fails with an error that names --disk-reserve-bytes. A second
// attempt in the same directory must fail in the same way.
func TestBootstrapFailsOnAFullDisk(t *testing.T) {
	t.Parallel()
	home, dir := process.NewHome(t), t.TempDir()
	for range 2 {
		result := home.Run(t, "dev", "--data-dir", dir, "--disk-reserve-bytes", "1000000000000000000",
			"--listen-api", "127.0.0.1:0", "--listen-ops", "127.0.0.1:0", "--listen-etcd", "127.0.0.1:0")
		require.NotZero(t, result.Code)
		require.Contains(t, result.Stderr, "--disk-reserve-bytes reserves 1000000000000000000,")
	}
}

// A leader with a full disk would reject writes that the other nodes could accept.
func TestNodeWithFullDiskGivesUpLeadership(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := process.NewCluster(t, 3, "--data-shards", "1")
		c.WaitReplicated(t, 0, 3, time.Minute)
		for _, node := range c.Nodes {
			node.Stop(t)
		}
		// The first node is already campaigning when the second starts, so it wins the election.
		c.Nodes[0].Launch(t, "--disk-reserve-bytes", "1000000000000000000")
		require.Eventually(t, func() bool { return c.Status(0) != nil }, time.Minute, 10*time.Millisecond)
		c.Nodes[1].Launch(t)
		kv := c.Client(t, 0).Namespace(c.Info.Namespace).KV
		require.Eventually(t, func() bool {
			_, err := kv.Put(t.Context(), "k", nil, nil)
			return err == nil
		}, time.Minute, 100*time.Millisecond)
		require.Eventually(t, func() bool { return c.Status(1).NodeState("n1") == "full" }, time.Minute, 100*time.Millisecond)
		for _, shard := range c.Status(0).Shards {
			require.NotEqual(t, c.Status(0).NodeID, shard.LeaderNode)
		}
	})
}
