package peer_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/route"
	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// A node without replicas asks a replica on another node who the shard's leader is. It reports the leader that this replica knows, or no
// leader if the replica does not know one.
func TestNodesWithoutReplicasReportTheShardLeader(t *testing.T) {
	fakeclock.Test(t, func(t *testing.T) {
		c := newCluster(t)
		kv := route.NewExecutor(c.join(&node{id: "edge"}).router, oneNamespace{}, nil)
		leader := func() string {
			ctx := tenancy.NewContext(c.ctx(), &tenancy.Principal{Tenant: "t", Permissions: tenancy.FullAccess(), Limits: tenancy.Limits{}.WithDefaults()})
			_, leader, err := kv.StateAndLeader(ctx, "default", shards.Serializable)
			require.NoError(t, err)
			return leader
		}

		for _, id := range c.Hosts(shard) {
			c.tell(id)
			require.Eventually(t, func() bool { return leader() == c.leader().id }, waitMax, 10*time.Millisecond, "through node %s", id)
		}

		c.tell("")
		last := c.nodes[c.Hosts(shard)[0]]
		c.tell(last.id)
		for _, n := range c.nodes {
			if n.host != nil && n != last {
				c.network.Cut(n.id, true)
				n.stop()
			}
		}
		require.Eventually(t, func() bool { return leader() == "" }, waitMax, 10*time.Millisecond, "there is no leader while two of three nodes are down")
	})
}
