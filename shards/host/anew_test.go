package host_test

import (
	"context"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/shardstest"
)

// A shard can be initialized again on a node from which its first replica was removed.
func TestDroppedShardCanBeInitializedAgain(t *testing.T) {
	t.Parallel()
	const shard = shards.ShardID(2)
	host := shardstest.Start(t, prometheus.NewRegistry(), shard)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	require.NoError(t, host.DropReplica(ctx, shard, shards.FirstReplica))
	require.NoError(t, host.StartReplica(shards.ReplicaSpec{Shard: shard, Replica: shards.FirstReplica, Again: true}))
	require.ErrorIs(t, host.Current(ctx, shard), shards.ErrShardNotFound, "a dropped replica does not restart")
	require.NoError(t, host.StartReplica(shards.ReplicaSpec{Shard: shard, Replica: shards.FirstReplica, First: true}))
	require.NoError(t, host.WaitReady(ctx))
}
