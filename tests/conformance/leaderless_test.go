package conformance

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/flotillakv/flotilla/tests/process"
)

// A watch that requires a leader fails when the quorum is lost. Other watches continue once a leader is elected.
func TestWatchesOutliveALossOfQuorum(t *testing.T) {
	t.Parallel()
	outage := 12 * time.Second
	if process.Slow() {
		outage = 50 * time.Second
	}
	cluster := process.NewCluster(t, 3)
	cluster.WaitReplicated(t, 0, 3, time.Minute)
	client, err := clientv3.New(clientv3.Config{
		Endpoints: cluster.EtcdEndpoints()[:1], Username: cluster.Info.Tenant + "/default", Password: cluster.Info.APIKey, Logger: zap.NewNop(),
	})
	require.NoError(t, err)
	defer client.Close()
	ctx := callContext(t)
	waits := client.Watch(ctx, "a", clientv3.WithCreatedNotify())
	require.True(t, (<-waits).Created)
	asks := client.Watch(clientv3.WithRequireLeader(ctx), "a", clientv3.WithCreatedNotify())
	require.True(t, (<-asks).Created)

	cluster.Nodes[1].Kill(t)
	cluster.Nodes[2].Kill(t)
	lost := time.Now()
	told := <-asks
	require.ErrorIs(t, told.Err(), rpctypes.ErrNoLeader)
	wait(ctx, outage-time.Since(lost))
	cluster.Nodes[1].Start(t)
	require.Eventually(t, func() bool {
		_, err := client.Put(ctx, "a", "1")
		return err == nil
	}, callTimeout, 100*time.Millisecond)
	response := <-waits
	require.NoError(t, response.Err())
	require.NotEmpty(t, response.Events)
}
