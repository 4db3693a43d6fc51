package conformance

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/process"
)

// TestClientWithAllEndpointsSurvivesABlockedPeerPort requires that every node keeps serving, because the client sends its calls to the
// nodes round-robin.
func TestClientWithAllEndpointsSurvivesABlockedPeerPort(t *testing.T) {
	t.Parallel()
	if !faultnet.Supported() {
		t.Skip("this system has no loopback address for each node")
	}
	network := process.NewNetwork(t)
	cluster := process.StartCluster(t, process.ClusterConfig{Nodes: 3, Flags: []string{"--data-shards", "1"}, Network: network})
	cluster.WaitReplicated(t, 0, 3, time.Minute)
	client, err := clientv3.New(clientv3.Config{
		Endpoints: cluster.EtcdEndpoints(), Username: cluster.Info.Tenant + "/default", Password: cluster.Info.APIKey, Logger: zap.NewNop(),
	})
	require.NoError(t, err)
	defer client.Close()

	for other := 1; other < 3; other++ {
		network.SetPort(0, cluster.PeerAddress(other), faultnet.Condition{Cut: true})
		network.SetPort(other, cluster.PeerAddress(0), faultnet.Condition{Cut: true})
	}
	blocked := time.Now()
	require.Eventually(t, func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		for range 12 {
			if _, err := client.Put(ctx, "a", "1"); err != nil {
				return false
			}
		}
		return true
	}, time.Minute, 100*time.Millisecond)
	t.Logf("12 writes in a row succeeded after %s", time.Since(blocked))
}
