// Package shardstest runs the shards of a node within a test.
package shardstest

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/host"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/store"
	"github.com/flotillakv/flotilla/tenancy"
)

// waitMax is how long shards may take to start or to stop on a busy machine.
const waitMax = 30 * time.Second

// noMarkers discards the markers with which a host records the replicas that it has started. A host needs those markers only
// after a restart, and the hosts of this package are never restarted.
type noMarkers struct{}

func (noMarkers) HasReplica(shards.ShardID, uint64) bool                { return false }
func (noMarkers) MarkReplica(shards.ShardID, uint64) error              { return nil }
func (noMarkers) UnmarkReplica(shards.ShardID, uint64) error            { return nil }
func (noMarkers) DistrustReplica(shards.ShardID, uint64) error          { return nil }
func (noMarkers) NoteMissingEntry(shards.ShardID, uint64, uint64) error { return nil }
func (noMarkers) MissingEntry(shards.ShardID, uint64) uint64            { return 0 }

// Start runs the system shard and the given data shards in a temporary directory until the test ends. It returns once they are
// ready. The test fails if a shard halts.
func Start(tb testing.TB, metrics prometheus.Registerer, data ...shards.ShardID) *host.Host {
	tb.Helper()
	host, _ := StartWithStore(tb, metrics, data...)
	return host
}

// StartWithStore is like Start, but also returns the store, for tests that inspect rows.
func StartWithStore(tb testing.TB, metrics prometheus.Registerer, data ...shards.ShardID) (*host.Host, *store.Store) {
	tb.Helper()
	dir := tb.TempDir()
	st, err := store.Open(store.Config{Dir: dir + "/state", FS: fakeclock.FS()})
	require.NoError(tb, err)
	host, err := host.Start(tb.Context(), host.Config{
		NodeID: "9f1c6d1e-4f0e-4f0a-9a70-9d3a2e0c5b11", Dir: dir + "/raft", FS: fakeclock.FS(),
	}, st, noMarkers{}, metrics, slog.New(slog.DiscardHandler), func(err error) { tb.Errorf("halted: %v", err) })
	require.NoError(tb, err)
	for _, shard := range append([]shards.ShardID{shards.SystemShard}, data...) {
		require.NoError(tb, host.StartReplica(shards.ReplicaSpec{Shard: shard, Replica: 1, First: true}))
	}
	tb.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(tb.Context()), waitMax)
		defer cancel()
		require.NoError(tb, host.Stop(ctx))
		require.NoError(tb, st.Close())
	})
	ctx, cancel := context.WithTimeout(tb.Context(), waitMax)
	defer cancel()
	require.NoError(tb, host.WaitReady(ctx))
	return host, st
}

// RaiseLevel raises the system shard and the given data shards to the newest feature level, and returns once they have reached
// it. Calling Host.SetLevel alone is not enough, because it raises the level in the background, so a test could still see the old
// level.
func RaiseLevel(tb testing.TB, host *host.Host, data ...shards.ShardID) {
	tb.Helper()
	host.SetLevel(machine.Level)
	for _, shard := range append([]shards.ShardID{shards.SystemShard}, data...) {
		_, err := host.Propose(tb.Context(), shard, tenancy.SystemTenant, &internalv1.Command{
			Operation: &internalv1.Command_RaiseLevel{RaiseLevel: &internalv1.RaiseLevel{Level: machine.Level}},
		})
		require.NoError(tb, err)
	}
}
