package peer_test

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/mvcc"
	"github.com/flotillakv/flotilla/shards/mvcc/mvcctest"
	"github.com/flotillakv/flotilla/shards/watch"
	"github.com/flotillakv/flotilla/tenancy"
)

func TestForwardedWatchKeepsTheRequireLeaderOption(t *testing.T) {
	t.Parallel()
	accounts := new(watch.Accounts)
	leaderless := watch.Config{CheckLeader: func() error { return &shards.NotLeaderError{Shard: shard} }}
	hub := watch.NewHub(leaderless, accounts, watch.NewMetrics(prometheus.NewRegistry(), accounts),
		func(_ tenancy.NamespaceID, read func(mvcc.Reader, mvcc.State) error) error {
			return read(mvcctest.NewStore(), mvcc.NewState())
		})
	defer hub.Close(nil)
	p := newPair(t)
	p.host.hub = func() (*watch.Hub, error) { return hub, nil }
	begin := func(requiresLeader bool) error {
		source, err := p.pool.OpenWatches(t.Context(), there, watch.Owner{Tenant: "t", RequiresLeader: requiresLeader}, time.Minute)
		require.NoError(t, err)
		defer source.Close()
		require.NoError(t, source.Begin(shard, 7, watch.Spec{ID: 1}))
		responses, err := source.Receive()
		require.NoError(t, err)
		return responses[0].Err
	}
	require.NoError(t, begin(false))
	require.ErrorAs(t, begin(true), new(*shards.NotLeaderError))
}
