package placement

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/backups"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/tenancy"
)

// hookedHost calls a function before each write to the system shard.
type hookedHost struct {
	catalog.Host
	before func()
}

func (h hookedHost) Propose(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, command *internalv1.Command) (proto.Message, error) {
	if shard == shards.SystemShard {
		h.before()
	}
	return h.Host.Propose(ctx, shard, tenant, command)
}

// catalogOn returns a new Catalog instance that uses the given host. It simulates another node's access to the same catalog data.
func (b *moverBench) catalogOn(host catalog.Host) *catalog.Catalog {
	b.t.Helper()
	c, err := catalog.New(host, cluster.NewDirectory(""), catalog.Config{}, func() time.Time { return b.now }, slog.New(slog.DiscardHandler))
	require.NoError(b.t, err)
	return c
}

// smallTenants returns backups of tenants that each have one namespace, one key and one API key.
func (b *moverBench) smallTenants(n int) []backups.SmallTenant {
	b.t.Helper()
	b.write("key")
	saved := b.save("live")
	backup, _, err := b.ExportTenant(b.t.Context(), "acme")
	require.NoError(b.t, err)
	list := make([]backups.SmallTenant, n)
	for i := range list {
		list[i].TenantRestore = backups.TenantRestore{
			ID: tenancy.TenantID(fmt.Sprintf("t-%03d", i)), Backup: backup, Digest: []byte("one"),
			Keys: []*internalv1.APIKeyBackup{{Id: fmt.Sprint("key", i), Record: &internalv1.APIKeyRecord{SecretHash: []byte(strings.Repeat("h", 32))}}},
		}
		list[i].Namespaces = []backups.SmallNamespace{{Name: "live", Backup: saved.state, Rows: slices.Concat(saved.parts...)}}
	}
	return list
}

func (b *moverBench) requireRestored(id tenancy.TenantID) {
	b.t.Helper()
	c := b.catalogOn(b.host)
	tenant, err := c.Tenant(b.t.Context(), id)
	require.NoError(b.t, err)
	require.Equal(b.t, tenants.Active, tenant.State)
	route, err := c.Route(b.t.Context(), id, "live")
	require.NoError(b.t, err)
	response, err := b.host.Query(b.t.Context(), route.Shard, route.Namespace, shards.Linearizable, &internalv1.NamespaceStateRequest{})
	require.NoError(b.t, err)
	state, ok := response.(*internalv1.NamespaceState)
	require.True(b.t, ok)
	require.EqualValues(b.t, 1, state.GetKeys())
	require.Nil(b.t, state.GetMove())
}

func TestTenantsAreRestoredAndDeletedInBatches(t *testing.T) {
	t.Parallel()
	b, ctx := newMoverBench(t), t.Context()
	list := b.smallTenants(100)
	// Two of the tenants must be skipped: one has the name of an existing tenant, and one has the same API keys as another.
	list[0].ID, list[2].Keys = "acme", list[1].Keys
	var writes atomic.Int64
	c := b.catalogOn(hookedHost{b.host, func() { writes.Add(1) }})
	_, _, err := c.RestoreTenants(ctx, slices.Concat(list, list), false)
	require.ErrorContains(t, err, "twice")

	restored, pending, err := c.RestoreTenants(ctx, list, true)
	require.NoError(t, err)
	require.Empty(t, restored)
	require.Len(t, pending, 98)
	require.Zero(t, writes.Load())

	for _, want := range []int{68, 98, 98} { // one transaction fits 68 tenants, at 15 operations each
		restored, pending, err = c.RestoreTenants(ctx, list, false)
		require.NoError(t, err)
		require.Len(t, restored, want)
		require.Len(t, pending, 98-want)
	}
	require.EqualValues(t, 4, writes.Swap(0))

	b.requireRestored("t-099")
	b.reap(0)
	list[1].Keys = list[0].Keys
	_, _, err = c.RestoreTenants(ctx, list[1:2], false)
	require.Error(t, err, "that API key was not installed")

	b.now = b.now.Add(time.Minute)
	for _, want := range []int{98, 0} {
		deleted, err := c.DeleteTenants(ctx, append(restored, "unknown", "t-001"), 0)
		require.NoError(t, err)
		require.Len(t, deleted, want)
	}
	require.EqualValues(t, 1, writes.Swap(0))

	tenant, err := c.Tenant(ctx, "t-099")
	require.NoError(t, err)
	reaper := NewReaper("here", leads("here"), c, slog.New(slog.DiscardHandler))
	for busy := true; busy; { // a pass has a time budget, so a slow machine needs several
		busy = reaper.runOnce(ctx)
		require.Less(t, writes.Load(), int64(20))
	}
	b.reap(0)
	namespaces, err := c.CountNamespaces(ctx)
	require.NoError(t, err)
	require.EqualValues(t, 1, namespaces)

	hour := uint64(b.now.Unix()) / 3600
	usage, err := c.Usage(ctx, tenant.Usage, hour-1, hour)
	require.NoError(t, err)
	require.NotEmpty(t, usage, "a deleted tenant's usage records must be kept for billing")
}

func TestInterruptedBatchRestoreCanBeRepeated(t *testing.T) {
	t.Parallel()
	b := newMoverBench(t)
	const steps = 6
	list := b.smallTenants(steps)
	for i := range list {
		_, _, err := b.catalogOn(&dyingHost{b.host, i + 1}).RestoreTenants(t.Context(), list[i:i+1], false)
		require.ErrorIs(t, err, errDied)
		restored, _, err := b.RestoreTenants(t.Context(), list[i:i+1], false)
		require.NoError(t, err)
		require.Len(t, restored, 1)
	}
	b.now = b.now.Add(2 * time.Minute)
	b.reap(steps - 1)
	for _, tenant := range list {
		b.requireRestored(tenant.ID)
	}
}

func TestStalledBatchRestoreCreatesNoTenant(t *testing.T) {
	t.Parallel()
	b, writes := newMoverBench(t), 0
	c := b.catalogOn(hookedHost{b.host, func() {
		if writes++; writes == 2 {
			b.now = b.now.Add(2 * time.Minute)
			b.reap(1)
		}
	}})
	_, _, err := c.RestoreTenants(t.Context(), b.smallTenants(1), false)
	require.ErrorIs(t, err, catalog.ErrConflict)
	require.Equal(t, 2, writes, "a permanent conflict is not retried")
	_, err = c.Tenant(t.Context(), "t-000")
	require.ErrorIs(t, err, tenancy.ErrTenantNotFound)
}

func TestListingOfTenantsToEraseResumesWhereThePreviousPageEnded(t *testing.T) {
	t.Parallel()
	b, ctx := newMoverBench(t), t.Context()
	require.NoError(t, b.CreateTenant(ctx, "late"))
	requireDue := func(limit uint64, want ...tenancy.TenantID) {
		due, err := b.DueTenants(ctx, limit)
		require.NoError(t, err)
		require.Equal(t, want, due)
	}
	_, err := b.DeleteTenant(ctx, "acme", 0)
	require.NoError(t, err)
	requireDue(1, "acme")
	_, err = b.DeleteTenant(ctx, "late", -time.Second) // a negative grace period simulates a node whose clock is behind
	require.NoError(t, err)
	requireDue(2, "acme")
	requireDue(2, "late", "acme")
}

func TestBatchRestoreRetriesOnlyTransientConflicts(t *testing.T) {
	t.Parallel()
	for created, want := range map[tenancy.TenantID]struct {
		writes int
		err    error
	}{"unrelated": {3, nil}, "t-000": {2, catalog.ErrConflict}} {
		b, writes := newMoverBench(t), 0
		c := b.catalogOn(hookedHost{b.host, func() {
			if writes++; writes == 2 {
				require.NoError(t, b.CreateTenant(t.Context(), created))
			}
		}})
		_, _, err := c.RestoreTenants(t.Context(), b.smallTenants(1), false)
		require.ErrorIs(t, err, want.err)
		require.Equal(t, want.writes, writes)
	}
}
