package node_test

import (
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect"
	"github.com/stretchr/testify/require"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/ops/node"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
)

const waitingForLevel = "waiting for feature level 12"

// belowServingLevel returns the configuration of a stopped node whose cluster is one level below machine.LevelServing. edit can change
// the cluster's record. The record of an older node keeps the level from rising.
func belowServingLevel(t *testing.T, edit func(*internalv1.ClusterRecord)) node.Config {
	t.Helper()
	const anyPort = "127.0.0.1:0"
	cfg := node.Config{
		DataDir: filepath.Join(t.TempDir(), "data"), Bootstrap: true, DataShards: 1, Name: "n1",
		ListenAPI: anyPort, ListenOps: anyPort, ListenEtcd: anyPort, ListenSQS: anyPort,
	}
	runOnce(t, cfg, func(n *node.Node) {
		require.NoError(t, n.Catalog().ChangeRecords(t.Context(), func(records *cluster.Records, change *cluster.Change) (subject, detail string, err error) {
			record := proto.CloneOf(records.Directory.GetCluster())
			record.Level = machine.LevelServing - 1
			edit(record)
			change.PutCluster(record)
			change.PutNode("older", &internalv1.NodeRecord{Name: "n2", Level: record.GetLevel(), State: internalv1.NodeState_NODE_STATE_ACTIVE})
			return "test", "level lowered", nil
		}))
		require.Eventually(t, func() bool { return n.Ready() != nil }, time.Minute, time.Millisecond)
	})
	return cfg
}

func requireResponse(t *testing.T, method, url string, header http.Header, code int, text string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, url, strings.NewReader("{}"))
	require.NoError(t, err)
	req.Header, req.Close = header, true
	response, err := http.DefaultClient.Do(req)
	require.NoError(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	require.Equal(t, code, response.StatusCode, "%s: %s", url, body)
	require.Contains(t, string(body), text, url)
}

func TestNodeServesOnlyOperatorsBelowTheServingLevel(t *testing.T) {
	t.Parallel()
	runOnce(t, belowServingLevel(t, func(*internalv1.ClusterRecord) {}), func(n *node.Node) {
		ctx, asJSON := t.Context(), http.Header{"Content-Type": {"application/json"}}
		require.Eventually(t, func() bool { return n.Ready() != nil }, time.Minute, time.Millisecond)
		rejected := func(method, url string, header http.Header) {
			t.Helper()
			requireResponse(t, method, url, header, http.StatusServiceUnavailable, waitingForLevel)
		}
		rejected(http.MethodPost, n.APIURL()+"/flotilla.v1.KVService/Get", asJSON)
		rejected(http.MethodPut, n.APIURL()+"/v1/kv/a", nil)
		rejected(http.MethodPost, n.APIURL()+"/sso/tenants/acme/device", nil)
		rejected(http.MethodPost, n.SQSURL(), http.Header{"Content-Type": {"application/x-amz-json-1.0"}, "X-Amz-Target": {"AmazonSQS.ListQueues"}})
		rejected(http.MethodPost, n.EtcdURL()+"/v3/kv/range", asJSON)
		rejected(http.MethodGet, n.OpsURL()+"/readyz", nil)
		requireResponse(t, http.MethodGet, n.OpsURL()+"/readyz?exclude=disk&exclude=quorum", nil, http.StatusOK, "ready")

		etcd, err := grpc.NewClient(strings.TrimPrefix(n.EtcdURL(), "http://"), grpc.WithTransportCredentials(insecure.NewCredentials()))
		require.NoError(t, err)
		defer func() { require.NoError(t, etcd.Close()) }()
		_, err = pb.NewKVClient(etcd).Range(ctx, &pb.RangeRequest{Key: []byte("a")})
		require.Equal(t, codes.Unavailable, status.Code(err))
		require.ErrorContains(t, err, waitingForLevel)

		// A client behind a load balancer must reconnect to reach another node.
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", strings.TrimPrefix(n.APIURL(), "http://"))
		require.NoError(t, err)
		defer conn.Close()
		require.NoError(t, conn.SetDeadline(time.Now().Add(time.Minute)))
		_, err = io.WriteString(conn, "GET /v1/kv/a HTTP/1.1\r\nHost: node\r\n\r\n")
		require.NoError(t, err)
		_, err = io.Copy(io.Discard, conn)
		require.NotErrorIs(t, err, os.ErrDeadlineExceeded)

		token, err := os.ReadFile(n.OperatorFile())
		require.NoError(t, err)
		operator := from(strings.TrimSpace(string(token)), "127.0.0.1")
		report, err := adminv1connect.NewStatusServiceClient(http.DefaultClient, n.OpsURL(), operator).GetStatus(ctx, &adminv1.GetStatusRequest{})
		require.NoError(t, err)
		require.Contains(t, report.String(), "upgrade or remove n2")

		admin := adminv1connect.NewAdminServiceClient(http.DefaultClient, n.OpsURL(), operator)
		_, err = admin.ListTenants(ctx, &adminv1.ListTenantsRequest{})
		require.NoError(t, err)
		_, err = admin.HoldUpgrade(ctx, &adminv1.HoldUpgradeRequest{})
		require.ErrorContains(t, err, waitingForLevel)
		_, err = admin.BeginBackup(ctx, &adminv1.BeginBackupRequest{Tenant: "acme", Namespace: "default"})
		require.Equal(t, connect.CodeUnavailable, connect.CodeOf(err))

		_, err = admin.RemoveNode(ctx, &adminv1.RemoveNodeRequest{Node: "n2"})
		require.NoError(t, err)
		_, err = admin.FinalizeUpgrade(ctx, &adminv1.FinalizeUpgradeRequest{})
		require.NoError(t, err)
		require.Eventually(t, func() bool { return n.Ready() == nil }, time.Minute, time.Millisecond)
		requireResponse(t, http.MethodPut, n.APIURL()+"/v1/kv/a", nil, http.StatusUnauthorized, "")
	})
}

// The node finds the hold in the catalog if the saved copy of the cluster's records is missing.
func TestNodeExitsIfTheUpgradeIsHeldBelowTheServingLevel(t *testing.T) {
	t.Parallel()
	cfg := belowServingLevel(t, func(record *internalv1.ClusterRecord) { record.UpgradeHold = &internalv1.UpgradeHold{} })
	require.ErrorContains(t, node.Run(t.Context(), cfg, nil), "run 'flotilla upgrade finalize' to release the hold")
	saved, err := filepath.Glob(filepath.Join(cfg.DataDir, "directory.json*"))
	require.NoError(t, err)
	for _, path := range saved {
		require.NoError(t, os.Remove(path))
	}
	require.ErrorContains(t, node.Run(t.Context(), cfg, nil), "run 'flotilla upgrade finalize' to release the hold")
}

// The placement loop raises the level of a node with a peer port. That happens only after its shards have leaders.
func TestUpgradedNodeServesClientsOnceItAnnouncesThatItIsReady(t *testing.T) {
	t.Parallel()
	const anyPort = "127.0.0.1:0"
	cfg := node.Config{
		DataDir: filepath.Join(t.TempDir(), "data"), Bootstrap: true, DataShards: 1, Name: "n1", JoinSecretFile: filepath.Join(t.TempDir(), "secret"),
		ListenAPI: anyPort, ListenOps: anyPort, ListenEtcd: anyPort,
	}
	runOnce(t, cfg, func(n *node.Node) { lowerLevel(t, n.Catalog(), machine.LevelServing-1) })

	cfg.ListenPeer, cfg.ListenRaft = peerAndRaftAddresses(t)
	runOnce(t, cfg, func(n *node.Node) {
		requireResponse(t, http.MethodPut, n.APIURL()+"/v1/kv/a", nil, http.StatusUnauthorized, "")
	})
}

// peerAndRaftAddresses returns two free addresses. A node advertises them, so it cannot listen on port 0.
func peerAndRaftAddresses(t *testing.T) (peer, raft string) {
	t.Helper()
	first, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer first.Close()
	second, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer second.Close()
	return first.Addr().String(), second.Addr().String()
}
