package catalog_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
)

func createKey(t *testing.T, c *catalog.Catalog, id string) {
	t.Helper()
	_, err := c.CreateAPIKey(t.Context(), tenants.APIKey{ID: id, Tenant: "t", SecretHash: []byte(id)})
	require.NoError(t, err)
}

// followTwoKeys creates the tenant "t" with the API keys key1 and key2. It also starts a gateway on a separate host and lets that gateway
// catch up, so that its later reads stay cached.
func followTwoKeys(t *testing.T, cfg catalog.Config) (operator *catalog.Catalog, gateway follower, there *catalogtest.Host) {
	t.Helper()
	node := shardstest.Start(t, prometheus.NewRegistry(), 2)
	here, there := catalogtest.NewHost(node), catalogtest.NewHost(node)
	operator = catalogtest.New(t, here, 2)
	require.NoError(t, operator.CreateTenant(t.Context(), "t"))
	createKey(t, operator, "key1")
	createKey(t, operator, "key2")
	gateway = follow(t, there, cfg) // starts last, so that no late watch event evicts a key from its cache
	require.Eventually(t, func() bool { return gateway.directory.Node(catalogtest.NodeID) != nil }, waitMax, waitTick)
	return operator, gateway, there
}

// While the system shard is unreachable, lookups of cached namespaces and API keys keep working, and other lookups fail. The cache
// catches up afterwards.
func TestCacheSurvivesASystemShardOutage(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	operator, gateway, there := followTwoKeys(t, catalog.Config{FreshFor: time.Millisecond})
	_, err := gateway.APIKey(ctx, "key1")
	require.NoError(t, err)
	_, err = gateway.APIKey(ctx, "later")
	require.ErrorIs(t, err, tenancy.ErrUnauthenticated)

	down := errors.New("the system shard is down")
	there.SetDown(down)
	there.EndWatches()
	_, err = gateway.APIKey(ctx, "key1")
	require.NoError(t, err, "key1 is cached")
	_, err = gateway.APIKey(ctx, "key2")
	require.ErrorIs(t, err, down, "key2 is not cached")
	require.Eventually(t, func() bool { // a cached "not found" result expires after FreshFor
		_, err := gateway.APIKey(ctx, "later")
		return errors.Is(err, down)
	}, waitMax, waitTick, "a stale negative result is not used, because the key may exist by now")

	createKey(t, operator, "later")
	require.NoError(t, operator.RevokeAPIKey(ctx, "t", "key1"))
	there.SetDown(nil)
	require.Eventually(t, func() bool {
		_, revoked := gateway.APIKey(ctx, "key1")
		_, made := gateway.APIKey(ctx, "later")
		return errors.Is(revoked, tenancy.ErrUnauthenticated) && made == nil
	}, waitMax, waitTick)
}

// If the system shard has no quorum, a cache miss is served from a replica's local data. The lookup fails instead if that replica does
// not have the record, or is known to be behind.
func TestReplicaWithoutQuorumServesCacheMisses(t *testing.T) {
	t.Parallel()
	_, gateway, there := followTwoKeys(t, catalog.Config{})
	leaderless := errors.New("the system shard has no leader")
	there.SetLeaderless(leaderless)
	require.Eventually(t, func() bool {
		_, err := gateway.APIKey(t.Context(), "key2")
		return err == nil
	}, waitMax, waitTick)
	_, err := gateway.APIKey(t.Context(), "later")
	require.ErrorIs(t, err, leaderless, "a stale negative result is not used, because the key may exist by now")

	newer := proto.CloneOf(gateway.directory.Records())
	newer.Revision += 1000
	gateway.directory.Seed(newer)
	_, err = gateway.APIKey(t.Context(), "key1")
	require.ErrorIs(t, err, leaderless, "the replica is known to be behind, and the key may be revoked")
}

func TestSettingsAreReadableWithoutAQuorum(t *testing.T) {
	t.Parallel()
	operator, gateway, there := followTwoKeys(t, catalog.Config{})
	require.NoError(t, operator.SetIssuer(t.Context(), "t", &flotillav1.Issuer{Name: "ci"}, false, nil))
	there.SetLeaderless(errors.New("the system shard has no leader"))
	require.Eventually(t, func() bool {
		_, err := gateway.CurrentTenant(t.Context(), "t")
		issuers, _ := gateway.ListIssuers(t.Context(), "t")
		return err == nil && len(issuers) == 1
	}, waitMax, waitTick)
}

// When the catalog's watch on the system shard is closed, the catalog resumes it, or starts over if the revisions were compacted. Either
// way the catalog catches up.
func TestCatalogCatchesUpAfterItsWatchCloses(t *testing.T) {
	t.Parallel()
	node := shardstest.Start(t, prometheus.NewRegistry(), 2)
	here, there := catalogtest.NewHost(node), catalogtest.NewHost(node)
	operator := catalogtest.New(t, here, 2)
	ctx := t.Context()
	require.NoError(t, operator.CreateTenant(ctx, "t"))
	createKey(t, operator, "kept")
	gateway := follow(t, there, catalog.Config{})
	for round, id := range []string{"key1", "key2", "key3", "key4"} {
		createKey(t, operator, id)
		require.Eventually(t, func() bool {
			_, _ = gateway.APIKey(ctx, id)
			there.SetDown(errors.New("nothing is to be repaired by reading"))
			_, err := gateway.APIKey(ctx, id)
			if err != nil { // the cache depends on the watch, which cannot start while reads fail
				there.SetDown(nil)
			}
			return err == nil
		}, waitMax, waitTick, "the key is cached")
		there.EndWatches()
		require.NoError(t, operator.RevokeAPIKey(ctx, "t", id))
		require.NoError(t, operator.Drain(ctx, catalogtest.NodeID, ""))
		if round%2 == 1 {
			compactSystem(t, here)
		}
		there.SetDown(nil)
		require.Eventually(t, func() bool {
			_, err := gateway.APIKey(ctx, id)
			draining := gateway.directory.Node(catalogtest.NodeID).GetState() == internalv1.NodeState_NODE_STATE_DRAINING
			return errors.Is(err, tenancy.ErrUnauthenticated) && draining
		}, waitMax, waitTick, "round %d", round)
		require.NoError(t, operator.Activate(ctx, catalogtest.NodeID))
	}
}

// A node's cached topology and catalog records stay current while its watch on the system shard hangs. They miss no change once the watch
// recovers.
func TestCatalogStaysCurrentWhileItsWatchHangs(t *testing.T) {
	t.Parallel()
	node := shardstest.Start(t, prometheus.NewRegistry(), 2)
	here, there := catalogtest.NewHost(node), catalogtest.NewHost(node)
	operator := catalogtest.New(t, here, 2)
	gateway := follow(t, there, catalog.Config{FreshFor: 4 * time.Second})
	ctx := t.Context()
	require.NoError(t, operator.CreateTenant(ctx, "t"))
	createKey(t, operator, "key1")
	createKey(t, operator, "key2")
	require.Eventually(t, func() bool { _, err := gateway.APIKey(ctx, "key1"); return err == nil }, waitMax, waitTick)
	there.SetHang(true)
	drain := func(ctx context.Context, node string) error { return operator.Drain(ctx, node, "") }
	for _, change := range []func(context.Context, string) error{drain, operator.Activate} {
		require.NoError(t, change(ctx, catalogtest.NodeID))
		records, err := operator.Records(ctx)
		require.NoError(t, err)
		require.Eventually(t, func() bool {
			return gateway.directory.Node(catalogtest.NodeID).GetState() == records.Directory.GetNodes()[catalogtest.NodeID].GetState()
		}, waitMax, waitTick)
	}
	require.NoError(t, operator.RevokeAPIKey(ctx, "t", "key1"))
	require.Eventually(t, func() bool {
		_, err := gateway.APIKey(ctx, "key1")
		return errors.Is(err, tenancy.ErrUnauthenticated)
	}, waitMax, waitTick)
	there.SetHang(false)
	require.NoError(t, operator.Drain(ctx, catalogtest.NodeID, ""))
	require.Eventually(t, func() bool {
		return gateway.directory.Node(catalogtest.NodeID).GetState() == draining
	}, waitMax, waitTick)
}

// compactSystem drops all old revisions of the system namespace.
func compactSystem(t *testing.T, host catalog.Host) {
	t.Helper()
	response, err := host.Query(t.Context(), shards.SystemShard, tenancy.SystemNamespace, shards.Linearizable, &flotillav1.GetRequest{Key: []byte("cluster")})
	require.NoError(t, err)
	present, ok := response.(*flotillav1.GetResponse)
	require.True(t, ok)
	_, err = host.Propose(t.Context(), shards.SystemShard, tenancy.SystemTenant, &internalv1.Command{
		NamespaceId: uint64(tenancy.SystemNamespace), Epoch: 1,
		Operation: &internalv1.Command_Compact{Compact: &flotillav1.CompactRequest{
			Revision: present.GetRevision(),
		}},
	})
	require.NoError(t, err)
}

// The Run method returns when its context is cancelled, even if the system shard is unavailable.
func TestRunMethodReturnsOnCancellation(t *testing.T) {
	t.Parallel()
	host := catalogtest.NewHost(shardstest.Start(t, prometheus.NewRegistry()))
	host.SetDown(errors.New("down"))
	c := follow(t, host, catalog.Config{})
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- c.Run(ctx) }()
	cancel()
	require.NoError(t, <-ended)
}

func TestOtherNodesAreNotifiedOfABulkTenantDeletion(t *testing.T) {
	t.Parallel()
	operator, gateway, _ := followTwoKeys(t, catalog.Config{})
	var ids []tenancy.TenantID
	for i := range 50 {
		ids = append(ids, tenancy.TenantID(fmt.Sprint("t-", i)))
		require.NoError(t, operator.CreateTenant(t.Context(), ids[i]))
	}
	require.Empty(t, gateway.ManyTenantsDue())
	_, err := operator.DeleteTenants(t.Context(), ids, 0)
	require.NoError(t, err)
	require.Eventually(t, func() bool { return len(gateway.ManyTenantsDue()) == 1 }, waitMax, waitTick)
}
