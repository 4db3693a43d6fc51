package placement

import (
	"log/slog"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
)

// stateOf returns the state that a namespace's shard stores for it, such as its revision and key count.
func (b *moverBench) stateOf(name string) *internalv1.NamespaceState {
	b.t.Helper()
	route, err := b.Route(b.t.Context(), "acme", name)
	require.NoError(b.t, err)
	response, err := b.host.Query(b.t.Context(), route.Shard, route.Namespace, shards.Linearizable, &internalv1.NamespaceStateRequest{})
	require.NoError(b.t, err)
	state, ok := response.(*internalv1.NamespaceState)
	require.True(b.t, ok)
	return state
}

// newBeginningBench returns a cluster at the given feature level. The cluster has one namespace, "live", and has never had a
// namespace deleted.
func newBeginningBench(t *testing.T, level uint32) *moverBench {
	t.Helper()
	b := &moverBench{t: t, host: catalogtest.NewHost(shardstest.Start(t, prometheus.NewRegistry(), 2, 3)), now: time.Now()}
	var err error
	b.Catalog, err = catalog.New(b.host, cluster.NewDirectory(""), catalog.Config{}, func() time.Time { return b.now }, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	require.NoError(t, b.EnsureCluster(t.Context(), cluster.Bootstrap{
		ClusterID: "c", NodeID: "n", Node: &internalv1.NodeRecord{Name: "n", Level: level}, DataShards: []shards.ShardID{2, 3},
	}))
	b.create("live")
	return b
}

// create creates the tenant "acme" with one namespace.
func (b *moverBench) create(namespace string) {
	b.t.Helper()
	for _, made := range b.CreateTenants(b.t.Context(), []tenants.NewTenant{{ID: "acme", Namespace: namespace}}) {
		require.NoError(b.t, made.Err)
	}
}

func (b *moverBench) remake(name string) {
	b.t.Helper()
	require.NoError(b.t, b.DeleteNamespaces(b.t.Context(), "acme", []string{name}))
	_, err := b.CreateNamespaces(b.t.Context(), "acme", []string{name}, tenancy.Limits{}.WithDefaults())
	require.NoError(b.t, err)
}

// A new namespace starts above the revisions of all earlier namespaces. This holds for every way in which those namespaces can be
// removed. A revision that a client remembers from an old namespace therefore never matches the new namespace.
func TestNewNamespacesStartAboveTheRevisionsOfDeletedNamespaces(t *testing.T) {
	t.Parallel()
	for name, replace := range map[string]func(t *testing.T, b *moverBench){
		"deleted": func(_ *testing.T, b *moverBench) { b.remake("live") },
		"with its tenant": func(t *testing.T, b *moverBench) {
			t.Helper()
			ctx := t.Context()
			_, err := b.DeleteTenant(ctx, "acme", 0)
			require.NoError(t, err)
			for done := false; !done; {
				done, err = b.EraseTenant(ctx, "acme")
				require.NoError(t, err)
			}
			b.create("live")
		},
		"on a lost shard": func(t *testing.T, b *moverBench) {
			t.Helper()
			require.NoError(t, b.ChangeRecords(t.Context(), func(records *cluster.Records, change *cluster.Change) (string, string, error) {
				cluster.PassOver(records.Directory.GetCluster(), b.now)
				change.PutCluster(records.Directory.GetCluster())
				return "", "recovered", nil
			}))
			route, err := b.Route(t.Context(), "acme", "live")
			require.NoError(t, err)
			require.NoError(t, b.BeginAnew(t.Context(), route.Shard))
			b.Forget("acme", "live", route)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBeginningBench(t, machine.Level)
			require.EqualValues(t, 1, b.stateOf("live").GetRevision(), "no namespace has been deleted yet")
			b.write("a")
			replace(t, b)
			begun := b.stateOf("live").GetRevision()
			require.Greater(t, begun, uint64(1_000_000_000_000_000))
			require.Less(t, begun, uint64(1)<<53, "revisions must stay within JavaScript's safe integer range")
			b.write("a")
			require.Equal(t, begun+1, b.stateOf("live").GetRevision())

			b.now = b.now.Add(-time.Hour) // simulates a node whose clock is behind
			b.remake("live")
			require.Greater(t, b.stateOf("live").GetRevision(), begun+1_000_000)
		})
	}
}

// Below feature level 9, every namespace starts at revision 1, and the revisions of deleted namespaces are not
// recorded. After an upgrade to that level, new namespaces must nevertheless start above the revisions of those deleted namespaces.
func TestNewNamespacesStartAboveRevisionsOfNamespacesDeletedBeforeAnUpgrade(t *testing.T) {
	t.Parallel()
	b := newBeginningBench(t, 8)
	b.write("a")
	b.remake("live")
	require.EqualValues(t, 1, b.stateOf("live").GetRevision())
	require.NoError(t, b.DeleteNamespaces(t.Context(), "acme", []string{"live"}))
	require.NoError(t, b.UpgradeAlone(t.Context(), "n", &internalv1.NodeRecord{Level: machine.Level, Version: "new"}))
	_, err := b.CreateNamespaces(t.Context(), "acme", []string{"live"}, tenancy.Limits{}.WithDefaults())
	require.NoError(t, err)
	require.Greater(t, b.stateOf("live").GetRevision(), uint64(1_000_000_000_000_000))
}

func TestRestoredNamespaceStartsAboveTheRevisionFloorSetByDisasterRecovery(t *testing.T) {
	t.Parallel()
	for _, level := range []uint32{8, machine.Level} {
		b := newBeginningBench(t, level)
		floor, _, err := b.SkipLost(t.Context())
		require.NoError(t, err)
		require.GreaterOrEqual(t, floor, uint64(b.now.UnixMilli())*machine.RevisionsPerMS)
		b.remake("live")
		route, err := b.Route(t.Context(), "acme", "live")
		require.NoError(t, err)
		restored, err := machine.RestoredState(route.Namespace, &internalv1.NamespaceState{Revision: 1}, nil, b.now, b.now.Add(time.Second), 0)
		require.NoError(t, err)
		require.Greater(t, restored.GetRevision(), floor)
	}
}
