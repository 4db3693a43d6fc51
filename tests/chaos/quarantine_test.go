//go:build faults

package chaos

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"log/slog"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/gateway/pipeline/peer"
	"github.com/flotillakv/flotilla/internal/network/nodetls"
	"github.com/flotillakv/flotilla/ops/node"
	"github.com/flotillakv/flotilla/ops/tls/joinsecret"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
	"github.com/flotillakv/flotilla/tests/inprocess"
	"github.com/flotillakv/flotilla/tests/process"
)

func qualified(c *process.Cluster) string { return c.Info.Tenant + "/" + c.Info.Namespace }

func operateFails(t *testing.T, c *process.Cluster, args ...string) string {
	t.Helper()
	result := c.Operate(t, 0, args...)
	require.NotZero(t, result.Code, result.Stdout)
	return result.Stderr
}

func namespaceOnShard(t *testing.T, c *process.Cluster, name, shard string) *flotilla.KV {
	t.Helper()
	created := c.Home.Run(t, "namespace", "create", name, "--api-url", c.APIURLs(0)[0], "--api-key", c.Info.APIKey)
	require.Zero(t, created.Code, created.Stderr)
	operate(t, c, 0, "placement", "move-namespace", c.Info.Tenant+"/"+name, shard, "--wait")
	return c.Client(t, 0).Namespace(name).KV
}

func haltShard(t *testing.T, c *process.Cluster) (fix func(*process.Process)) {
	t.Helper()
	fix = plantBug(t, func() error { panic("planted") }, c.Nodes...)
	put(t, c, 0, "before")
	_, err := clusterKVs(t, c, 1)[0].Put(t.Context(), poisonKey, nil, nil)
	require.True(t, flotilla.OutcomeUnknown(err), "%v", err)
	return fix
}

func requireEtcdError(t *testing.T, c *process.Cluster, text string) {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+strings.TrimPrefix(c.EtcdEndpoints()[0], "http://"), grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) { return process.Dial(ctx, "tcp", address) }))
	require.NoError(t, err)
	defer func() { _ = conn.Close() }()
	login, err := etcdserverpb.NewAuthClient(conn).Authenticate(t.Context(), &etcdserverpb.AuthenticateRequest{Name: qualified(c), Password: c.Info.APIKey})
	require.NoError(t, err)
	for _, needsLeader := range []string{"false", "true"} {
		ctx := metadata.AppendToOutgoingContext(t.Context(), "token", login.GetToken(), "hasleader", needsLeader)
		_, err = etcdserverpb.NewKVClient(conn).Range(ctx, &etcdserverpb.RangeRequest{Key: []byte("before")})
		require.ErrorContains(t, err, text)
		require.ErrorContains(t, err, "Unavailable")
	}
}

func requireQuarantined(t *testing.T, c *process.Cluster) {
	t.Helper()
	for i := range c.Nodes {
		require.Contains(t, callKV(t, c, i, "Put"), "is quarantined")
		require.Contains(t, callKV(t, c, i, "Get"), "is quarantined")
	}
	operate(t, c, 0, "shard", "check")
}

func TestHaltedShardResumesOnceTheFailingNamespaceIsQuarantined(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		neighbor := namespaceOnShard(t, c, "neighbor", "2")
		others := startPulse(t, []*flotilla.KV{namespaceOnShard(t, c, "other", "4")})
		watched, watcher := make(chan error, 1), clusterKVs(t, c, 1)[0]
		go func() {
			for _, err := range watcher.Watch(t.Context(), flotilla.Prefix(poisonKey), nil) {
				watched <- err
				return
			}
		}()
		fix := haltShard(t, c)
		requireEtcdError(t, c, "shard is halted")
		require.Contains(t, c.Operate(t, 0, "shard", "quarantine", "2", "--dry-run").Stderr, "(Put) of "+qualified(c))
		require.Regexp(t, qualified(c)+" +halted on n", operate(t, c, 0, "shard", "halts"))
		c.Nodes[2].Stop(t)
		require.Contains(t, operateFails(t, c, "shard", "quarantine", "2"), "n3 did not respond")
		c.Nodes[2].Start(t)

		operate(t, c, 0, "shard", "quarantine", "2")
		operate(t, c, 1, "shard", "quarantine", "2")
		require.Equal(t, 1, strings.Count(operate(t, c, 0, "audit", "list"), "quarantined namespace ID"))
		_, err := neighbor.Put(t.Context(), "resumed", nil, nil)
		require.NoError(t, err)
		requireQuarantined(t, c)
		requireEtcdError(t, c, "is quarantined")
		awaitPage(t, c, 0, "/metrics", `flotilla_shard_quarantined_namespaces{shard="2"} 1`)
		entry, err := base64.StdEncoding.DecodeString(operate(t, c, 0, "shard", "entry", qualified(c)))
		require.NoError(t, err)
		require.Contains(t, string(entry), poisonKey)
		backups := t.TempDir()
		operate(t, c, 0, "backup", "create", qualified(c), backups)
		operate(t, c, 0, "backup", "restore", backups, c.Info.Tenant+"/copy", "--from", qualified(c))
		require.Equal(t, []string{"before"}, keysOf(t, c.Client(t, 0).Namespace("copy").KV))
		operateFails(t, c, "placement", "move-namespace", qualified(c), "3", "--wait")
		require.True(t, poll(time.Minute, func() bool { return strings.Contains(operate(t, c, 0, "placement", "history"), "is quarantined") }))

		for _, node := range c.Nodes {
			node.Stop(t)
			fix(node)
			node.Start(t)
		}
		requireQuarantined(t, c)
		operate(t, c, 0, "shard", "release", qualified(c))
		require.Equal(t, []string{"before"}, keysOf(t, clusterKVs(t, c, 1)[0]))
		put(t, c, 0, poisonKey)
		require.NoError(t, <-watched)
		_, failed := others.end()
		require.Empty(t, failed)
	})
}

func TestNamespaceStaysQuarantinedOnNewAndPatchedReplicas(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		c.Nodes[2].Stop(t) // this node misses the log entry that halts the shard
		fix := haltShard(t, c)
		holdEntry(t, c, 0, 1)
		for _, node := range c.Nodes[:2] {
			node.Kill(t)
			fix(node)
			node.Launch(t)
		}
		c.Nodes[2].Start(t)
		awaitPage(t, c, 0, "/readyz", "shard 2 is halted")
		awaitPage(t, c, 1, "/readyz", "shard 2 is halted")
		operate(t, c, 0, "shard", "quarantine", "2")
		c.Nodes[1].Kill(t)
		c.Nodes[1].Start(t)
		c.Add(t)
		operate(t, c, 0, "placement", "drain", "n3", "--wait")
		requireQuarantined(t, c)
		for _, node := range c.Nodes {
			require.NotContains(t, node.Output(), "diverged")
		}
	})
}

func TestNamespaceCanBeQuarantinedOnceAnUnreachableNodeIsDeclaredLost(t *testing.T) {
	for _, fate := range []string{"down", "removed", "replaced"} {
		t.Run(fate, func(t *testing.T) {
			inprocess.Test(t, func(t *testing.T) {
				c := startCluster(t)
				neighbor := namespaceOnShard(t, c, "neighbor", "2")
				c.Nodes[2].Stop(t)
				haltShard(t, c)
				switch fate {
				case "removed":
					require.True(t, poll(time.Minute, func() bool { return c.Operate(t, 0, "node", "remove", "n3").Code == 0 }))
				case "replaced":
					c.Nodes[2].Wipe(t)
					c.Nodes[2].Launch(t)
					require.True(t, poll(2*time.Minute, func() bool { return opsPage(c, 2, "/readyz?exclude=disk&exclude=quorum") == "ready\n" }))
				}
				require.Contains(t, operateFails(t, c, "shard", "quarantine", "2"), "--lost n3")
				require.Contains(t, operateFails(t, c, "shard", "quarantine", "2", "--lost", "n2,n3"), "still responds")
				require.Contains(t, c.Operate(t, 0, "shard", "quarantine", "2", "--lost", "n3", "--dry-run").Stderr, "Warning")
				for range 2 {
					operate(t, c, 0, "shard", "quarantine", "2", "--lost", "n3")
				}
				require.Contains(t, operate(t, c, 0, "audit", "list"), "on n3 lost")
				_, err := neighbor.Put(t.Context(), "resumed", nil, nil)
				require.NoError(t, err)
			})
		})
	}
}

func TestReplicaDeclaredLostNeverRejoins(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		lost := c.Status(2).Shards[tenantShard-1].Replica
		c.Nodes[2].Stop(t)
		fix := haltShard(t, c)
		fix(c.Nodes[2])

		// Use the API directly. Unlike the CLI command, the call returns before the shard can remove the replica.
		token, err := os.ReadFile(filepath.Join(c.Nodes[0].DataDir, "operator.token"))
		require.NoError(t, err)
		admin := adminv1connect.NewQuarantineServiceClient(http.DefaultClient, c.OpsURL(0), connect.WithInterceptors(process.Bearer(strings.TrimSpace(string(token)))))
		list, err := admin.ListHalts(t.Context(), &adminv1.ListHaltsRequest{Shard: tenantShard})
		require.NoError(t, err)
		halt := list.GetHalts()[0]
		_, err = admin.QuarantineNamespace(t.Context(), &adminv1.QuarantineNamespaceRequest{
			Shard: tenantShard, Index: halt.GetIndex(), NamespaceId: halt.GetNamespaceId(), LostNodes: []string{"n3"},
		})
		require.NoError(t, err)
		c.Nodes[1].Kill(t)
		c.Nodes[2].Launch(t)
		require.False(t, poll(30*time.Second, func() bool {
			status := c.Status(2)
			return status != nil && len(status.Shards) == 4 && status.Shards[tenantShard-1].LeaderNode != ""
		}), "the lost replica has formed a quorum")

		c.Nodes[1].Start(t)
		c.WaitReplicated(t, 0, 3, replicatedMax)
		require.NotContains(t, c.Status(0).ReplicasOf(tenantShard), lost)
		requireQuarantined(t, c)
	})
}

func TestLostReplicaIsReplacedIfItAppliedAQuarantinedLogEntry(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		fix := haltShard(t, c)
		c.Nodes[2].Stop(t)
		fix(c.Nodes[2])
		c.Nodes[2].Start(t)
		require.Contains(t, operateFails(t, c, "shard", "quarantine", "2"), "has applied the entry")
		c.Nodes[2].Stop(t)
		require.True(t, poll(time.Minute, func() bool { return c.Operate(t, 0, "shard", "quarantine", "2", "--lost", "n3").Code == 0 }))
		c.Nodes[2].Start(t)
		c.WaitReplicated(t, 0, 3, replicatedMax)
		requireQuarantined(t, c)
	})
}

// holdEntry runs only the first phase of quarantining a namespace, as if the coordinator had then crashed. In that phase, the nodes are
// told not to apply the log entry that halted the shard until the quarantine is committed or aborted.
func holdEntry(t *testing.T, c *process.Cluster, nodes ...int) {
	t.Helper()
	keys, err := joinsecret.Open(joinsecret.Config{File: c.Home.JoinSecretFile(), DataDir: t.TempDir()})
	require.NoError(t, err)
	server, client, err := keys.TLS("")
	require.NoError(t, err)
	ask := func(i int, record *internalv1.QuarantineRecord) *internalv1.HaltResponse {
		var state node.Status
		require.NoError(t, json.Unmarshal([]byte(opsPage(c, i, "/status")), &state))
		pool := peer.NewPool(t.Context(), peer.PoolConfig{
			ClusterID: state.ClusterID, Address: func(string) string { return c.PeerAddress(i) }, TLS: nodetls.New(server, client), Log: slog.New(slog.DiscardHandler),
			Dial: func(ctx context.Context, _ *net.Dialer, address string) (net.Conn, error) {
				return process.Dial(ctx, "tcp", address)
			},
		})
		defer pool.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		var response *internalv1.HaltResponse
		require.NoError(t, pool.QueryBatch(ctx, state.NodeID, tenantShard, &shards.QueryBatch{
			Tenant:  tenancy.SystemTenant,
			Queries: []shards.Query{{Request: &internalv1.HaltRequest{ReplicaId: state.Shards[tenantShard-1].Replica, Record: record}}},
			Emit:    func(_ int, m proto.Message, _ error) { response, _ = m.(*internalv1.HaltResponse) },
		}))
		return response
	}
	failed := cmp.Or(ask(0, nil).GetHaltedAt(), ask(1, nil).GetHaltedAt())
	for _, i := range nodes {
		require.NotNil(t, ask(i, &internalv1.QuarantineRecord{Held: failed}).GetRecord().GetHeld())
	}
}

func TestInterruptedNamespaceQuarantineIsAborted(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		fix := haltShard(t, c)
		holdEntry(t, c, 0, 1, 2)
		for _, node := range c.Nodes {
			fix(node)
		}
		require.True(t, poll(time.Minute, func() bool { return strings.Contains(callKV(t, c, 0, "Get"), `"version"`) }))
		require.Contains(t, operate(t, c, 0, "audit", "list"), "aborted an unfinished quarantine")
	})
}

func TestQuarantineIsRejectedIfAReplicaHasAppliedTheFailingLogEntry(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		fix := haltShard(t, c)
		fixed := 2
		for i := range c.Nodes { // prefer a replica that does not know yet that the entry is committed
			if !strings.Contains(opsPage(c, i, "/status"), "halted_at") {
				fixed = i
			}
		}
		c.Nodes[fixed].Stop(t)
		fix(c.Nodes[fixed])
		c.Nodes[fixed].Start(t)
		require.Contains(t, operateFails(t, c, "shard", "quarantine", "2"), "has applied the entry")
		for _, node := range c.Nodes {
			node.Stop(t)
			fix(node)
			node.Start(t)
		}
		require.Equal(t, []string{"before", poisonKey}, keysOf(t, clusterKVs(t, c, 1)[0]))
	})
}

func TestNamespaceIsQuarantinedAfterALeaseExpiryHaltsItsShard(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		kv := clusterKVs(t, c, 1)[0]
		_, err := kv.Put(t.Context(), poisonKey, nil, &flotilla.PutOptions{TTL: 5 * time.Second})
		require.NoError(t, err)
		c.WaitCaughtUp(t, tenantShard, time.Second)
		plantBug(t, func() error { panic("planted") }, c.Nodes...)
		for range 2 { // until the bug is fixed, releasing the quarantine halts the shard again
			awaitPage(t, c, 0, "/readyz", "shard 2 is halted")
			require.Regexp(t, `ExpireLeases +\d+ +`+qualified(c), operate(t, c, 0, "shard", "halts"))
			operate(t, c, 0, "shard", "quarantine", "2")
			requireQuarantined(t, c)
			follower := (c.WaitLeader(t, tenantShard, outageMax) + 1) % len(c.Nodes)
			operate(t, c, follower, "shard", "release", qualified(c))
		}
	})
}

func TestNamespaceCanBeQuarantinedOnAStandaloneNode(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		node := process.Dev(t)
		plantBug(t, func() error { panic("planted") }, node)
		kv := node.Client(t).Namespace(node.Info.Namespace).KV
		_, err := kv.Put(t.Context(), poisonKey, nil, nil)
		require.Error(t, err)
		result := node.Home.Run(t, "shard", "quarantine", "2")
		require.Zero(t, result.Code, result.Stderr)
		_, err = kv.Get(t.Context(), poisonKey, nil)
		require.ErrorContains(t, err, "is quarantined")
		result = node.Home.Run(t, "namespace", "delete", node.Info.Namespace, "--yes")
		require.Zero(t, result.Code, result.Stderr)
		require.True(t, poll(time.Minute, func() bool { return !strings.Contains(node.Home.Run(t, "shard", "halts").Stdout, "quarantined") }))
	})
}

func TestRecoverCommandRequiresTheQuarantineFlagForAHaltedShard(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		neighbor := namespaceOnShard(t, c, "neighbor", "2")
		haltShard(t, c)
		for _, node := range c.Nodes {
			node.Kill(t)
		}
		for _, node := range c.Nodes { // only some of the nodes know that the entry is committed
			rejected := c.Home.Run(t, "recover", "--data-dir", node.DataDir, "--yes")
			require.NotZero(t, rejected.Code)
			require.Contains(t, rejected.Stderr, "add --quarantine")
			recovered := c.Home.Run(t, "recover", "--data-dir", node.DataDir, "--yes", "--quarantine")
			require.Zero(t, recovered.Code, recovered.Stderr)
		}
		c.Nodes[0].Start(t)
		for _, node := range c.Nodes[1:] {
			node.Wipe(t)
			node.Start(t)
		}
		c.WaitReplicated(t, 0, 3, replicatedMax)
		requireQuarantined(t, c)
		_, err := neighbor.Put(t.Context(), "resumed", nil, nil)
		require.NoError(t, err)
	})
}

func TestWipedNodeStartsWithoutWaitingForAHaltedShard(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		c := startCluster(t)
		haltShard(t, c)
		c.Nodes[2].Kill(t)
		c.Nodes[2].Wipe(t)
		c.Nodes[2].Launch(t)
		require.True(t, poll(2*time.Minute, func() bool { return opsPage(c, 2, "/readyz?exclude=disk&exclude=quorum") == "ready\n" }))
		require.Contains(t, opsPage(c, 2, "/readyz"), "shard 2 is halted")
	})
}
