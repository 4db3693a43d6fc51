package catalogtest

import (
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
)

// The identity of the cluster and node that New creates.
const (
	ClusterID = "5a0c4b3e-7f35-4f0f-8d2a-0c8b6a4f2d10"
	NodeID    = "9f1c6d1e-4f0e-4f0a-9a70-9d3a2e0c5b11"
	BootID    = "b007b007-0000-4000-8000-000000000001"
)

// Bootstrap describes a single-node cluster with the given data shards.
func Bootstrap(data ...shards.ShardID) cluster.Bootstrap {
	return cluster.Bootstrap{
		ClusterID: ClusterID, NodeID: NodeID, DataShards: data,
		Node: &internalv1.NodeRecord{Name: "one", Hosts: true, Level: machine.Level, BootId: BootID},
	}
}

// New creates a catalog and bootstraps its cluster. It does not call Run, so lookups bypass the cache.
func New(tb testing.TB, host catalog.Host, data ...shards.ShardID) *catalog.Catalog {
	tb.Helper()
	c, err := catalog.New(host, cluster.NewDirectory(""), catalog.Config{}, time.Now, slog.New(slog.DiscardHandler))
	require.NoError(tb, err)
	require.NoError(tb, c.EnsureCluster(tb.Context(), Bootstrap(data...)), "also of a cluster that has its records")
	return c
}

// SetLevel rewrites the records of a new cluster as if a version with the given feature level had created it.
func SetLevel(tb testing.TB, c *catalog.Catalog, level uint32) {
	tb.Helper()
	records, err := c.Records(tb.Context())
	require.NoError(tb, err)
	change, cluster := records.Change(), proto.CloneOf(records.Directory.GetCluster())
	cluster.Level = level
	cluster.TenantsNumbered, cluster.NamespacesIndexed, cluster.TenantsIndexed = level >= 4, level >= 9, level >= 9
	cluster.AuditIndexed, cluster.StagesChecked = level >= 10, level >= 12
	change.PutCluster(cluster)
	for id, node := range records.Directory.GetNodes() {
		node = proto.CloneOf(node)
		node.Level = level
		change.PutNode(id, node)
	}
	require.NoError(tb, c.Commit(tb.Context(), change))
}
