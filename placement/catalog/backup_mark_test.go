package catalog_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/backups"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
)

// markedHost counts reads, and can make one shard reject commands.
type markedHost struct {
	*catalogtest.Host
	reads, down atomic.Uint64
}

func (h *markedHost) Propose(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, command *internalv1.Command) (proto.Message, error) {
	if uint64(shard) == h.down.Load() {
		return nil, errors.New("the shard has no quorum")
	}
	return h.Host.Propose(ctx, shard, tenant, command)
}

func (h *markedHost) Query(ctx context.Context, shard shards.ShardID, ns tenancy.NamespaceID, c shards.Consistency, request proto.Message) (proto.Message, error) {
	h.reads.Add(1)
	return h.Host.Query(ctx, shard, ns, c, request)
}

// marked is a test cluster for backup marks. A backup mark is a checkpoint, and an incremental backup lists the changes since that
// checkpoint. The cluster's tenants are named t-0, t-1 and so on, and have one namespace each.
type marked struct {
	*catalog.Catalog
	t    *testing.T
	host *markedHost
}

func newMarked(t *testing.T, tenantCount int) marked {
	t.Helper()
	running := shardstest.Start(t, prometheus.NewRegistry(), 2, 3)
	shardstest.RaiseLevel(t, running, 2, 3)
	m := marked{t: t, host: &markedHost{Host: catalogtest.NewHost(running)}}
	m.Catalog = catalogtest.New(t, m.host, 2, 3)
	catalogtest.SetLevel(t, m.Catalog, 3) // the indexes are incomplete until a test builds them
	require.NoError(t, m.UpgradeAlone(t.Context(), catalogtest.NodeID, &internalv1.NodeRecord{Level: machine.Level}))
	list := make([]tenants.NewTenant, tenantCount)
	for i := range list {
		list[i] = tenants.NewTenant{
			ID: tenancy.TenantID(fmt.Sprint("t-", i)), Namespace: "default", Key: &tenants.APIKey{ID: fmt.Sprint("key", i), SecretHash: []byte("hash")},
		}
	}
	for _, made := range m.CreateTenants(t.Context(), list) {
		require.NoError(t, made.Err)
	}
	return m
}

func (m marked) index() {
	m.t.Helper()
	for more := true; more; {
		var err error
		more, err = m.Index(m.t.Context())
		require.NoError(m.t, err)
	}
}

func (m marked) write(tenant tenancy.TenantID) namespaces.Route {
	m.t.Helper()
	at, err := m.Route(m.t.Context(), tenant, "default")
	require.NoError(m.t, err)
	_, err = m.host.Propose(m.t.Context(), at.Shard, tenant, &internalv1.Command{
		NamespaceId: uint64(at.Namespace), Epoch: at.Epoch, Operation: &internalv1.Command_Put{Put: &flotillav1.PutRequest{Key: []byte("k")}},
	})
	require.NoError(m.t, err)
	return at
}

// changed sets a new backup checkpoint, and lists the changes since an earlier checkpoint.
func (m marked) changed(since *internalv1.ClusterMark) (mark *internalv1.ClusterMark, all []string) {
	m.t.Helper()
	mark, goesOn, err := m.SetMark(m.t.Context(), since)
	require.NoError(m.t, err)
	require.Equal(m.t, since != nil, goesOn)
	for from := (&internalv1.ChangedPlace{}); goesOn && from != nil; {
		var names []string
		names, from, err = m.Changed(m.t.Context(), since, mark, from)
		require.NoError(m.t, err)
		all = append(all, names...)
	}
	return mark, slices.Compact(slices.Sorted(slices.Values(all)))
}

// An incremental backup must list every change since the previous backup's checkpoint. That includes changes by a node that has not seen
// the checkpoint (invariant K2 in backups/backup_mark.go).
func TestEveryChangeSinceABackupCheckpointIsListed(t *testing.T) {
	t.Parallel()
	m, ctx := newMarked(t, 10), t.Context()
	other := catalogtest.New(t, m.host, 2, 3)
	_, err := other.CreateAPIKey(ctx, tenants.APIKey{ID: "spare", Tenant: "t-2"})
	require.NoError(t, err)
	m.index()
	mark, _ := m.changed(nil)
	for want, change := range map[string]func() error{
		"t-0/default":     func() error { m.write("t-0"); return nil },
		"t-1":             func() error { _, err := other.SuspendTenant(ctx, "t-1"); return err },
		"t-2":             func() error { return other.RevokeAPIKey(ctx, "t-2", "spare") },
		"t-3":             func() error { return other.SetOrigins(ctx, "t-3", []string{"https://a.example"}, nil) },
		"t-4 t-4/default": func() error { return other.DeleteNamespaces(ctx, "t-4", []string{"default"}) },
		"new":             func() error { return other.CreateTenant(ctx, "new") },
		"": func() error {
			b, err := other.BeginBackup(ctx, "t-5", "default", "")
			return errors.Join(err, other.EndBackup(ctx, b))
		},
	} {
		require.NoError(t, change())
		var names []string
		mark, names = m.changed(mark)
		require.Equal(t, want, strings.Join(names, " "))
	}
}

// A backup omits a tenant that is created after the backup has started. That tenant might reuse the name of a deleted tenant, and the
// backup would then mix their data (invariant K3 in backups/backup_mark.go).
func TestTenantCreatedDuringABackupIsLeftToTheNextBackup(t *testing.T) {
	t.Parallel()
	m, ctx := newMarked(t, 1), t.Context()
	m.index()
	for more := true; more; {
		var err error
		more, err = m.NumberTenants(ctx)
		require.NoError(t, err)
	}
	packed := func(mark *internalv1.ClusterMark) (names []string) {
		tenants, err := m.PackTenants(ctx, mark, backups.Selection{Limit: 10})
		require.NoError(t, err)
		for _, one := range tenants {
			if one.State != nil {
				names = append(names, one.Name)
			}
		}
		namespaces, err := m.PackNamespaces(ctx, mark, backups.Selection{Limit: 10})
		require.NoError(t, err)
		for _, one := range namespaces {
			if one.State != nil {
				names = append(names, one.Name)
			}
		}
		return names
	}
	first, _ := m.changed(nil)
	require.NoError(t, m.CreateTenant(ctx, "late"))
	for _, tenant := range []tenancy.TenantID{"late", "t-0"} {
		_, err := m.CreateNamespaces(ctx, tenant, []string{"new"}, tenancy.Limits{}.WithDefaults())
		require.NoError(t, err)
	}
	require.Equal(t, []string{"t-0", "t-0/default", "t-0/new"}, packed(first))
	second, names := m.changed(first)
	require.Subset(t, names, []string{"late", "late/new"})
	require.Subset(t, packed(second), []string{"late", "late/new"})
}

func TestChangesOnAnUnreachableShardAreListedForTheNextBackup(t *testing.T) {
	t.Parallel()
	m := newMarked(t, 2)
	m.index()
	first, _ := m.changed(nil)
	m.write("t-1")
	m.host.down.Store(uint64(m.write("t-0").Shard))
	second, names := m.changed(first)
	require.Equal(t, []string{"t-1/default"}, names)
	list, err := m.PackNamespaces(t.Context(), second, backups.Selection{Limit: 10})
	require.NoError(t, err)
	require.True(t, list[0].Unreached)
	require.EqualValues(t, 1, list[1].State.GetState().GetKeys())
	m.host.down.Store(0)
	_, names = m.changed(second)
	require.Equal(t, []string{"t-0/default"}, names)
}

// An incremental backup lists the changes since a checkpoint. A checkpoint is rejected as that starting point if it comes from another
// cluster, or if the catalog or a shard has lost it.
func TestUnknownCheckpointIsRejectedAsTheBaseOfAnIncrementalBackup(t *testing.T) {
	t.Parallel()
	m := newMarked(t, 1)
	mark, _ := m.changed(nil)
	goesOn := func(edit func(*internalv1.ClusterMark)) bool {
		since := proto.CloneOf(mark)
		edit(since)
		_, goesOn, err := m.SetMark(t.Context(), since)
		require.NoError(t, err)
		return goesOn
	}
	require.False(t, goesOn(func(*internalv1.ClusterMark) {}), "namespaces are not indexed yet")
	m.index()
	require.True(t, goesOn(func(*internalv1.ClusterMark) {}))
	require.False(t, goesOn(func(since *internalv1.ClusterMark) { since.Mark.Token++ }))
	require.False(t, goesOn(func(since *internalv1.ClusterMark) { since.Mark.Number += 100 }))
	require.False(t, goesOn(func(since *internalv1.ClusterMark) { since.GetShards()[3].Token++ }))
	_, err := m.PackTenants(t.Context(), &internalv1.ClusterMark{}, backups.Selection{Limit: 1})
	requireReason(t, err, flotillav1.Reason_REASON_WRONG_STATE)
	require.ErrorContains(t, err, "backup mark is unknown")
}

// Earlier versions did not write the index of namespace IDs, so the test deletes it. FindNamespace must work both before and after the
// index is rebuilt.
func TestNamespaceIDIndexIsBackfilled(t *testing.T) {
	t.Parallel()
	m, ctx := newMarked(t, 501), t.Context()
	_, err := m.host.Propose(ctx, shards.SystemShard, tenancy.SystemTenant, &internalv1.Command{
		NamespaceId: uint64(tenancy.SystemNamespace), Epoch: 1, Operation: &internalv1.Command_Delete{Delete: &flotillav1.DeleteRequest{
			Target: &flotillav1.DeleteRequest_Range{Range: &flotillav1.KeyRange{Prefix: []byte("namespace-numbers/")}},
		}},
	})
	require.NoError(t, err)
	last := m.write("t-99")
	for _, step := range []func(){func() {}, m.index} {
		step()
		tenant, name, err := m.FindNamespace(ctx, last.Namespace)
		require.NoError(t, err)
		require.Equal(t, "t-99/default", string(tenant)+"/"+name)
	}
	require.NoError(t, m.DeleteNamespaces(ctx, "t-99", []string{"default"}))
	_, _, err = m.FindNamespace(ctx, last.Namespace)
	require.ErrorIs(t, err, tenancy.ErrNamespaceNotFound)

	// Backing up all tenants and namespaces takes only a few reads.
	mark, _ := m.changed(nil)
	before := m.host.reads.Load()
	tenants, err := m.PackTenants(ctx, mark, backups.Selection{Limit: 1000})
	require.NoError(t, err)
	require.Equal(t, "key99", tenants[500].State.GetApiKeys()[0].GetId())
	namespaces, err := m.PackNamespaces(ctx, mark, backups.Selection{Limit: 1000})
	require.NoError(t, err)
	require.Len(t, namespaces, 500)
	require.Less(t, m.host.reads.Load()-before, uint64(20))
}

// A backup reads all catalog records, even if together they are too large for one response.
func TestTenantExportReadsManyLargeRecords(t *testing.T) {
	t.Parallel()
	m := newMarked(t, 1)
	for i := range 40 {
		_, err := m.CreateAPIKey(t.Context(), tenants.APIKey{ID: fmt.Sprint("more", i), Tenant: "t-0", SecretHash: make([]byte, 120<<10)})
		require.NoError(t, err)
	}
	state, _, err := m.ExportTenant(t.Context(), "t-0")
	require.NoError(t, err)
	require.Len(t, state.GetApiKeys(), 41)
}

// Billing lists tenants in the order of their tenant numbers, which are numeric IDs that are never reused. The listing fails until the
// index of those numbers is built. A tenant that was deleted and recreated is listed once, under its new number.
func TestTenantsAreListedByNumericID(t *testing.T) {
	t.Parallel()
	m, ctx := newMarked(t, 12), t.Context()
	_, err := m.host.Propose(ctx, 1, tenancy.SystemTenant, &internalv1.Command{
		NamespaceId: uint64(tenancy.SystemNamespace), Epoch: 1, Operation: &internalv1.Command_Delete{Delete: &flotillav1.DeleteRequest{
			Target: &flotillav1.DeleteRequest_Range{Range: &flotillav1.KeyRange{Prefix: []byte("tenant-numbers/")}},
		}},
	})
	require.NoError(t, err)
	_, _, err = m.BillPresent(ctx, 0, 5, 0, 0)
	requireReason(t, err, flotillav1.Reason_REASON_SHARD_BUSY)
	require.ErrorContains(t, err, "still indexing")
	m.prepareBills()
	_, err = m.DeleteTenant(ctx, "t-1", 0)
	require.NoError(t, err)
	_, err = m.EraseTenant(ctx, "t-1")
	require.NoError(t, err)
	require.NoError(t, m.CreateTenant(ctx, "t-1"))
	var names []string
	for after, more := tenancy.TenantNumber(0), true; more; more = after != 0 {
		var page []usage.Billed
		page, after, err = m.BillPresent(ctx, after, 5, 0, 0)
		require.NoError(t, err)
		for _, b := range page {
			names = append(names, string(b.Tenant.ID))
		}
	}
	require.Equal(t, "t-0 t-2 t-3 t-4 t-5 t-6 t-7 t-8 t-9 t-10 t-11 t-1", strings.Join(names, " "))
}
