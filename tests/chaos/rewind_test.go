package chaos

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	flotilla "github.com/flotillakv/flotilla/sdk/go"
	"github.com/flotillakv/flotilla/tests/faultnet"
	"github.com/flotillakv/flotilla/tests/inprocess"
)

// Rewinding a namespace to a backup takes several RPCs if it has to compare millions of keys with a TTL. This test adds network latency
// to get the same effect with a few thousand keys.
func TestRewindingANamespaceWithManyTTLKeysSpansSeveralRPCs(t *testing.T) {
	inprocess.Test(t, func(t *testing.T) {
		const keys = 5200
		c, ctx, location := startTimedCluster(t, 3), t.Context(), t.TempDir()
		kv, name := c.Client(t, 0).Namespace(c.Info.Namespace).KV, c.Info.Tenant+"/"+c.Info.Namespace
		leases := func() map[int64]bool {
			ids := make(map[int64]bool)
			for found, err := range kv.Range(ctx, flotilla.Prefix("s/"), nil) {
				require.NoError(t, err)
				ids[found.Lease] = true
			}
			return ids
		}
		for batch := range keys / 100 {
			var puts flotilla.Txn
			for i := range 100 {
				puts.Then = append(puts.Then, flotilla.OpPut(fmt.Sprint("s/", batch, "/", i), nil, &flotilla.PutOptions{TTL: time.Hour}))
			}
			_, err := kv.Txn(ctx, puts)
			require.NoError(t, err)
		}
		before := leases()
		operate(t, c.Cluster, 0, "backup", "create", name, location)
		_, err := kv.DeleteRange(ctx, flotilla.Prefix("s/"), nil)
		require.NoError(t, err)

		for node := range 3 {
			c.network.SetBetween(node, (node+1)%3, faultnet.Condition{Delay: 50 * time.Millisecond})
		}
		operate(t, c.Cluster, 0, "backup", "rewind", name, location)
		c.network.Heal()
		require.Regexp(t, `failed_precondition.*ReplaceNamespace`, opsPage(c.Cluster, 0, "/metrics"), "the rewind must take several calls")

		after := leases()
		require.Len(t, after, keys)
		for id := range after {
			require.False(t, id == 0 || before[id], "lease %d", id)
		}
	})
}
