package host_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
)

func TestNewShardReportsItsWriteLoadEvenIfItIsNeverRead(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		const added = dataShard + 1
		n := newNode(t, host.Config{})
		require.NoError(t, n.host.StartReplica(shards.ReplicaSpec{Shard: added, Replica: 1, First: true}))
		require.Eventually(t, func() bool {
			_, err := n.host.Propose(t.Context(), added, "acme", putCommand(10, "k", string(make([]byte, 1000))))
			busiest := n.host.Loads()[2].Busiest
			return err == nil && len(busiest) == 1 && busiest[0].Writes > 0 && busiest[0].WrittenBytes > 1000*busiest[0].Writes
		}, time.Minute, time.Second)
	})
}
