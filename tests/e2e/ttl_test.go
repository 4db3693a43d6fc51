package e2e

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

func TestContendedKeyIsClaimedAgainSoonAfterItsTTLExpires(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const contenders = 20
		cluster := process.NewCluster(t, 3)
		kv := cluster.Client(t, 0).Namespace("default").KV
		claim := &flotilla.PutOptions{IfAbsent: true, TTL: 3 * time.Second}
		_, err := kv.Put(t.Context(), "ready", nil, nil)
		require.NoError(t, err)
		start := time.Now()
		_, err = kv.Put(t.Context(), "claim", []byte("dead holder"), claim)
		require.NoError(t, err)

		var running sync.WaitGroup
		defer running.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		results := make(chan error, contenders)
		for range contenders {
			running.Go(func() {
				for range time.Tick(100 * time.Millisecond) {
					if _, err := kv.Put(ctx, "claim", []byte("contender"), claim); !errors.Is(err, flotilla.ErrKeyExists) {
						results <- err
						return
					}
				}
			})
		}
		require.NoError(t, <-results)
		t.Log("the key changed hands after", time.Since(start))
		require.WithinRange(t, time.Now(), start.Add(claim.TTL), start.Add(4500*time.Millisecond))
	})
}

func TestKeyTTLsCanBeSetFromTheCLIAndOverHTTP(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node := process.Dev(t)
		c, ns := curlOf(node), node.Client(t).Namespace(node.Info.Namespace)
		run := func(args ...string) {
			result := node.Home.Run(t, args...)
			require.Zero(t, result.Code, result.Stderr)
		}
		run("kv", "add", "a", "--ttl", "1h")
		run("kv", "txn", "--then", "put --ttl 1h b two words", "--then", "add --ttl=3600 c 1")
		for _, op := range []string{"put --ttl soon x v", "put --ttl 0 x v", "put --ttl 1h x", "delete --ttl 1h a"} {
			require.NotZero(t, node.Home.Run(t, "kv", "txn", "--then", op).Code, op)
		}
		c.do(t, http.MethodPost, "/v1/kv/d?add=1&ttl=1h", "").ok(t)
		c.put(t, "/v1/kv/e?ttl=1h", "v", "If-None-Match", `"1"`).ok(t) // this condition needs a transaction
		c.put(t, "/v1/kv/e?ttl=2h", "v", "If-None-Match", "*").refused(t, http.StatusPreconditionFailed, flotillav1.Reason_REASON_KEY_EXISTS)
		c.post(t, "flotilla.v1.KVService/Batch", `{"operations":[{"put":{"key":"Zg==","ttl":"3600s"}}]}`).ok(t)
		require.ElementsMatch(t, strings.Fields("a b c d e f"), keysWithTTL(t, ns, time.Hour))
	})
}

func TestKeyTTLsSurviveARestoreAndANamespaceMove(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node := process.Dev(t, "--data-shards", "2")
		client, backups := node.Client(t), t.TempDir()
		run := func(args ...string) {
			result := node.Home.Run(t, args...)
			require.Zero(t, result.Code, result.Stderr)
		}
		run("kv", "txn", "--then", "put --ttl 1h a v", "--then", "put --ttl 1h b v", "--then", "put --ttl 1h c v")
		run("backup", "create", "dev/default", backups)
		run("backup", "restore", backups, "dev/copy", "--from", "dev/default")
		for _, shard := range []string{"2", "3"} { // the namespace may start on either shard
			moved := node.Home.Run(t, "placement", "move-namespace", "dev/copy", shard, "--wait")
			require.True(t, moved.Code == 0 || strings.Contains(moved.Stderr, "already on shard 2"), moved.Stderr)
		}

		ns := client.Namespace("copy")
		_, err := ns.KV.Txn(t.Context(), flotilla.Txn{Then: []flotilla.Op{
			flotilla.OpPut("b", nil, &flotilla.PutOptions{TTL: time.Hour}),
		}})
		require.NoError(t, err)
		require.ElementsMatch(t, []string{"a", "b", "c"}, keysWithTTL(t, ns, time.Hour))
	})
}

func TestRewindBringsBackDeletedKeysAndTheirTTLs(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		dev := process.Dev(t)
		ns := dev.Client(t).Namespace("default")
		keys := []string{"deleted", "recreated", "overwritten"}
		for _, key := range keys {
			operate(t, dev, done, "kv put --ttl 1h "+key+" v")
		}
		good := planeOf(t, dev, dev, "dev/default", dev.Info.APIKey).put("marker", "", 0)
		for _, command := range []string{"delete deleted", "delete recreated", "put --ttl 1h recreated w", "put overwritten w"} {
			operate(t, dev, done, "kv "+command)
		}
		operate(t, dev, done, fmt.Sprint("backup rewind dev/default --revision ", good))
		require.ElementsMatch(t, keys, keysWithTTL(t, ns, time.Hour))
	})
}

// keysWithTTL checks that every lease has the given TTL and at most one key, and returns those keys.
func keysWithTTL(t *testing.T, ns *flotilla.Namespace, ttl time.Duration) (keys []string) {
	t.Helper()
	for id, err := range ns.Leases.List(t.Context()) {
		require.NoError(t, err)
		lease, err := ns.Leases.Get(t.Context(), id, &flotilla.GetLeaseOptions{Keys: true})
		require.NoError(t, err)
		require.Equal(t, ttl, lease.GrantedTTL)
		require.LessOrEqual(t, len(lease.Keys), 1)
		keys = append(keys, lease.Keys...)
	}
	return keys
}
