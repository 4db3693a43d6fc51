package conformance

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/flotillakv/flotilla/tests/process"
)

// The server must send all fragments of a response consecutively, because clientv3 discards any response that arrives between the
// fragments of another watch. The second node has no replicas, so it tests forwarded watches.
func TestSeveralWatchesWithFragmentedResponsesCanShareAStream(t *testing.T) {
	t.Parallel()
	const keys, valueBytes = 20, 1 << 20 // the previous values exceed the size limit of a watch without fragments
	cluster := process.NewCluster(t, 1)
	cluster.Add(t, "--roles", "gateway")
	for node, endpoint := range cluster.EtcdEndpoints() {
		client, err := clientv3.New(clientv3.Config{
			Endpoints: []string{endpoint}, Username: cluster.Info.Tenant + "/default", Password: cluster.Info.APIKey, Logger: zap.NewNop(),
		})
		require.NoError(t, err)
		t.Cleanup(func() { _ = client.Close() })
		ctx, prefix := callContext(t), fmt.Sprint(node, "/")
		for i := range keys {
			_, err := client.Put(ctx, fmt.Sprint(prefix, i), strings.Repeat("x", valueBytes))
			require.NoError(t, err)
		}
		watch := func(opts ...clientv3.OpOption) clientv3.WatchChan {
			return client.Watch(ctx, prefix, append(opts, clientv3.WithPrefix())...)
		}
		fragmented := []clientv3.WatchChan{watch(clientv3.WithFragment(), clientv3.WithPrevKV()), watch(clientv3.WithFragment(), clientv3.WithPrevKV())}
		plain := watch()
		deleted, err := client.Delete(ctx, prefix, clientv3.WithPrefix())
		require.NoError(t, err)
		late := watch(clientv3.WithRev(deleted.Header.GetRevision())) // usually created between two fragments

		for _, responses := range fragmented {
			events := (<-responses).Events
			require.Equal(t, keys, len(events), "node %d", node) // require.Len would print the huge values on failure
			for _, event := range events {
				require.Equal(t, valueBytes, len(event.PrevKv.GetValue()))
			}
		}
		require.Len(t, (<-plain).Events, keys)
		require.Len(t, (<-late).Events, keys)
	}
}
