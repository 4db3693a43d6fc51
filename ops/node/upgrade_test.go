package node_test

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/ops/node"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	"github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1/adminv1connect"
	"github.com/flotillakv/flotilla/shards/machine"
)

// runOnce starts a node, calls the given function once the node is ready, and then stops the node.
func runOnce(t *testing.T, cfg node.Config, use func(*node.Node)) {
	t.Helper()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ready, ended := make(chan *node.Node, 1), make(chan error, 1)
	go func() {
		ended <- node.Run(ctx, cfg, func(_ context.Context, n *node.Node) error {
			ready <- n
			return nil
		})
	}()
	select {
	case n := <-ready:
		defer func() { stop(); require.NoError(t, <-ended) }()
		use(n)
	case err := <-ended:
		require.FailNow(t, "the node exited before it was ready", "%v", err)
	}
}

// lowerLevel lowers the feature level in the catalog, so that the catalog looks as an older version would have left it.
func lowerLevel(t *testing.T, c *catalog.Catalog, level uint32) {
	t.Helper()
	require.NoError(t, c.ChangeRecords(t.Context(), func(records *cluster.Records, change *cluster.Change) (subject, detail string, err error) {
		cluster := proto.CloneOf(records.Directory.GetCluster())
		cluster.Level = level
		change.PutCluster(cluster)
		id, record, err := records.FindNode("n1")
		if err != nil {
			return "", "", err
		}
		record.Level = cluster.GetLevel()
		change.PutNode(id, record)
		return "test", "level lowered", nil
	}))
}

func TestHoldUpgradeOptionDefersTheNewFeatureLevelUntilFinalization(t *testing.T) {
	t.Parallel()
	cfg := node.Config{
		DataDir: filepath.Join(t.TempDir(), "data"), Bootstrap: true, DataShards: 1, Name: "n1",
		ListenAPI: "127.0.0.1:0", ListenOps: "127.0.0.1:0", ListenEtcd: "127.0.0.1:0",
	}
	runOnce(t, cfg, func(n *node.Node) { lowerLevel(t, n.Catalog(), machine.Level-1) })

	cfg.HoldUpgrade = true
	runOnce(t, cfg, func(n *node.Node) {
		token, err := os.ReadFile(n.OperatorFile())
		require.NoError(t, err)
		admin := adminv1connect.NewAdminServiceClient(http.DefaultClient, n.OpsURL(), from(strings.TrimSpace(string(token)), "127.0.0.1"))
		held, err := admin.GetUpgrade(t.Context(), &adminv1.GetUpgradeRequest{})
		require.NoError(t, err)
		require.EqualValues(t, machine.Level-1, held.GetStatus().GetLevel())
		require.Equal(t, "node:n1", held.GetStatus().GetHold().GetBy())
		require.True(t, held.GetStatus().GetCanGoBack())
		require.EqualValues(t, machine.Level, held.GetStatus().GetNodes()[0].GetLevel())

		final, err := admin.FinalizeUpgrade(t.Context(), &adminv1.FinalizeUpgradeRequest{})
		require.NoError(t, err)
		require.EqualValues(t, machine.Level, final.GetStatus().GetLevel())
		require.Nil(t, final.GetStatus().GetHold())
		require.False(t, final.GetStatus().GetCanGoBack())
	})
}
