package node

import (
	"context"
	"sync"

	"google.golang.org/protobuf/proto"

	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// checkOlderNode sends the test reads to a node whose version does not check itself. Without them,
// `flotilla node ok-to-stop` would never succeed during a direct upgrade from a version before 0.5.0.
func (s *surveyor) checkOlderNode(ctx context.Context, load *internalv1.LoadResponse) *internalv1.NodeHealth {
	health := &internalv1.NodeHealth{Damage: load.GetDamage()}
	switch s.directory.Node(load.GetNodeId()).GetState() {
	case internalv1.NodeState_NODE_STATE_FULL:
		health.ReadOnly = true
	case internalv1.NodeState_NODE_STATE_DRAINING:
		health.Activity = "stopping"
	default:
	}
	var reads sync.WaitGroup
	for _, r := range load.GetReplicas() {
		replica := &internalv1.ReplicaHealth{Shard: r.GetShard(), Replica: r.GetReplica(), Leads: r.GetLeads()}
		health.Replicas = append(health.Replicas, replica)
		reads.Go(func() {
			replica.Current = succeeds(ctx, func() error {
				// The query's own result does not matter: the batch fails unless the replica has caught up.
				return s.peers.pool.QueryBatch(ctx, load.GetNodeId(), shards.ShardID(r.GetShard()), &shards.QueryBatch{
					Tenant: tenancy.SystemTenant, Consistency: shards.Linearizable, Emit: func(int, proto.Message, error) {},
					Queries: []shards.Query{{Namespace: tenancy.SystemNamespace, Request: &flotillav1.GetRequest{Key: []byte("status")}}},
				})
			})
		})
	}
	reads.Wait()
	return health
}
