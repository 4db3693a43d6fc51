//go:build faults

package chaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/shards/fault"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

const poisonKey = "poison"

// plantBug makes the nodes call the given function (bug) when they apply a write to poisonKey. The returned function removes the bug from
// one node.
func plantBug(t *testing.T, bug func() error, nodes ...*process.Process) (fix func(*process.Process)) {
	t.Helper()
	if !fakeclock.Active() {
		t.Skip("the bug cannot be planted in another process")
	}
	var affected sync.Map
	for _, node := range nodes {
		affected.Store(node.DataDir, true)
	}
	fault.PlantBug(func(dir string, key []byte) error {
		dataDir := strings.TrimSuffix(filepath.Dir(dir), "/recover.tmp") // a dry run uses the same binary, so it has the bug too
		if _, ok := affected.Load(dataDir); ok && strings.Contains(string(key), poisonKey) {
			return bug()
		}
		return nil
	})
	return func(node *process.Process) { affected.Delete(node.DataDir) }
}

// callKV makes a call for poisonKey without retries, and returns the response body.
func callKV(t *testing.T, c *process.Cluster, node int, method string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
	defer cancel()
	body := fmt.Sprintf(`{"namespace": %q, "key": "cG9pc29u"}`, c.Info.Namespace)
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, c.APIURLs(node)[0]+"/flotilla.v1.KVService/"+method, strings.NewReader(body))
	require.NoError(t, err)
	request.Header.Set("Authorization", "Bearer "+c.Info.APIKey)
	request.Header.Set("Content-Type", "application/json")
	response, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	return string(text)
}

func TestPanicHaltsOnlyItsShard(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		c.Add(t, "--roles", "gateway")
		hosts := c.Nodes[:3]
		fix := plantBug(t, func() error { panic("planted") }, hosts...)
		created := c.Home.Run(t, "namespace", "create", "other", "--api-url", c.APIURLs(0)[0], "--api-key", c.Info.APIKey)
		require.Zero(t, created.Code, created.Stderr)
		operate(t, c, 0, "placement", "move-namespace", c.Info.Tenant+"/other", "4", "--wait")
		put(t, c, 0, "before")
		replicas := c.Status(0).ReplicasOf(tenantShard)
		others := startPulse(t, []*flotilla.KV{c.Client(t, 0).Namespace("other").KV})

		_, err := clusterKVs(t, c, 1)[0].Put(t.Context(), poisonKey, nil, nil)
		require.True(t, flotilla.OutcomeUnknown(err), "%v", err)
		requireHalted := func() {
			metrics := ""
			for i := range hosts {
				awaitPage(t, c, i, "/readyz", "shard 2 is halted")
				metrics += opsPage(c, i, "/metrics")
			}
			require.Regexp(t, `flotilla_shard_halted\{index="[1-9]\d*",namespace_id="[1-9]\d*",operation="Put",shard="2"\} 1`, metrics)
			for i := range c.Nodes {
				require.Contains(t, callKV(t, c, i, "Put"), "shard is halted")
				require.Contains(t, callKV(t, c, i, "Get"), "shard is halted")
			}
		}
		roll := func(whileStopped func(*process.Process)) {
			for i, node := range hosts {
				node.Stop(t)
				require.NotContains(t, node.Output(), "damaged")
				whileStopped(node)
				node.Start(t)
				require.True(t, poll(time.Minute, func() bool { return opsPage(c, i, "/readyz?exclude=disk&exclude=quorum") == "ready\n" }))
			}
		}
		requireHalted()
		<-time.After(2 * time.Second) // the gateway learns of the halt from its next probes
		for i := range 6 {
			space := c.Client(t, 3).Namespace(fmt.Sprint("new", i))
			created := c.Home.Run(t, "namespace", "create", fmt.Sprint("new", i), "--api-url", c.APIURLs(3)[0], "--api-key", c.Info.APIKey)
			require.Zero(t, created.Code, created.Stderr)
			_, err := space.KV.Put(t.Context(), "key", nil, nil)
			require.NoError(t, err, "a new namespace avoids the halted shard")
		}
		checked := c.Operate(t, 0, "shard", "check")
		require.Contains(t, checked.Stdout, "halted")
		require.NotContains(t, checked.Stdout, "damaged")
		recoveries := ""
		roll(func(node *process.Process) {
			looked := c.Home.Run(t, "recover", "--data-dir", node.DataDir, "--dry-run")
			require.Equal(t, 1, looked.Code)
			recoveries += looked.Stdout + looked.Stderr
		})
		require.Contains(t, recoveries, "use a binary that fixes the error")
		requireHalted()

		roll(fix)
		_, failed := others.end()
		require.Empty(t, failed)
		for i := range hosts {
			require.True(t, poll(time.Minute, func() bool { return opsPage(c, i, "/readyz") == "ready\n" }))
			require.Regexp(t, `"version": ?"1"`, callKV(t, c, i, "Get"))
			_, err := clientOf(t, c, i).Namespace(c.Info.Namespace).KV.Get(t.Context(), "before", nil)
			require.NoError(t, err)
			put(t, c, i, "after")
		}
		require.Equal(t, replicas, c.Status(0).ReplicasOf(tenantShard))
		operate(t, c, 0, "shard", "check")
	})
}

func TestShardStaysAvailableWhenOneReplicaHalts(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		replicas := c.Status(0).ReplicasOf(tenantShard)
		leader := c.WaitLeader(t, tenantShard, outageMax)
		fix := plantBug(t, func() error { return errors.New("planted") }, c.Nodes[leader])
		put(t, c, leader, poisonKey)
		awaitPage(t, c, leader, "/metrics", `operation="Put",shard="2"} 1`)
		require.False(t, poll(10*time.Second, func() bool { return !strings.Contains(callKV(t, c, leader, "Get"), `"version"`) }))

		c.Nodes[leader].Kill(t)
		fix(c.Nodes[leader])
		c.Nodes[leader].Start(t)
		operate(t, c, 0, "shard", "check")
		require.Equal(t, replicas, c.Status(0).ReplicasOf(tenantShard))
	})
}

func TestDrainedNodeDeletesItsHaltedReplica(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		plantBug(t, func() error { return errors.New("planted") }, c.Nodes[2])
		put(t, c, 0, poisonKey)
		awaitPage(t, c, 2, "/status", `"state":"halted"`)

		c.Add(t)
		operate(t, c, 0, "placement", "drain", "n3", "--wait")
		require.True(t, poll(time.Minute, func() bool { return c.Progress(2, tenantShard).Term == 0 }), "the node still has the replica")
	})
}

func TestHaltedSystemShardResumesOnceTheBugIsFixed(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		fix := plantBug(t, func() error { panic("planted") }, c.Nodes...)
		operate(t, c, 0, "shard", "halts") // this makes the node cache the operator's credential
		put(t, c, 0, "before")             // this makes the node cache the API key and the route
		require.NotZero(t, c.Home.Run(t, "namespace", "create", poisonKey, "--api-url", c.APIURLs(0)[0], "--api-key", c.Info.APIKey).Code)
		awaitPage(t, c, 0, "/readyz", "shard 1 is halted")
		put(t, c, 0, "during")
		require.Contains(t, operateFails(t, c, "shard", "quarantine", "1"), "system shard cannot be quarantined")
		for _, node := range c.Nodes {
			node.Stop(t)
			fix(node)
			node.Launch(t)
		}
		for _, node := range c.Nodes {
			node.WaitReady(t)
		}
		_, err := c.Client(t, 0).Namespace(poisonKey).KV.Put(t.Context(), "after", nil, nil)
		require.NoError(t, err)
	})
}

func TestDiskErrorWhileApplyingStopsTheNode(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		plantBug(t, func() error { return syscall.EIO }, c.Nodes[2])
		put(t, c, 0, poisonKey)
		require.True(t, poll(time.Minute, c.Nodes[2].HasEnded))
	})
}

func TestStandaloneNodeStartsWithAHaltedShard(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node := process.Dev(t)
		fix := plantBug(t, func() error { panic("planted") }, node)
		kv := node.Client(t).Namespace(node.Info.Namespace).KV
		_, err := kv.Put(t.Context(), poisonKey, nil, nil)
		require.True(t, flotilla.OutcomeUnknown(err), "%v", err)

		node.Kill(t)
		node.Start(t)
		_, err = kv.Get(t.Context(), poisonKey, nil)
		require.ErrorContains(t, err, "shard is halted")

		node.Stop(t)
		fix(node)
		node.Start(t)
		_, err = kv.Get(t.Context(), poisonKey, nil)
		require.NoError(t, err)
	})
}
