package catalog_test

import (
	"context"
	"fmt"
	"log/slog"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
)

// observedHost counts the rows that reads return, and can run a function just before the next write.
type observedHost struct {
	catalog.Host
	rows        atomic.Int64
	beforeWrite atomic.Pointer[func()]
}

func (h *observedHost) Query(ctx context.Context, shard shards.ShardID, ns tenancy.NamespaceID, c shards.Consistency, request proto.Message) (proto.Message, error) {
	response, err := h.Host.Query(ctx, shard, ns, c, request)
	ranged, _ := response.(*flotillav1.RangeResponse)
	txn, _ := response.(*flotillav1.TxnResponse)
	h.rows.Add(int64(max(1, len(ranged.GetKvs()), len(txn.GetResponses()))))
	return response, err
}

func (h *observedHost) Propose(ctx context.Context, shard shards.ShardID, tenant tenancy.TenantID, command *internalv1.Command) (proto.Message, error) {
	if run := h.beforeWrite.Swap(nil); run != nil {
		(*run)()
	}
	return h.Host.Propose(ctx, shard, tenant, command)
}

func newObserved(t *testing.T) (*catalog.Catalog, *observedHost) {
	t.Helper()
	local := shardstest.Start(t, prometheus.NewRegistry(), 2)
	shardstest.RaiseLevel(t, local, 2)
	h := &observedHost{Host: catalogtest.NewHost(local)}
	return catalogtest.New(t, h, 2), h
}

func finishSteps(t *testing.T, step func(context.Context) (more bool, err error)) {
	t.Helper()
	for range 100 {
		more, err := step(t.Context())
		if require.NoError(t, err); !more {
			return
		}
	}
	t.Fatal("the backfill makes no progress")
}

func addTenant(t *testing.T, c *catalog.Catalog, id tenancy.TenantID) tenancy.TenantRef {
	t.Helper()
	made := c.CreateTenants(t.Context(), []tenants.NewTenant{{ID: id, Namespace: "default"}})[0]
	require.NoError(t, made.Err)
	return tenancy.TenantRef{ID: id, Number: made.Tenant.Number}
}

func addManyTenants(t *testing.T, c *catalog.Catalog, count int) (ids []tenancy.TenantID) {
	t.Helper()
	var list []tenants.NewTenant
	for i := range count {
		name := fmt.Sprint("other-", i)
		ids, list = append(ids, tenantID(name)), append(list, tenants.NewTenant{ID: tenantID(name), Namespace: "default", Key: &tenants.APIKey{ID: name}})
	}
	for _, made := range c.CreateTenants(t.Context(), list) {
		require.NoError(t, made.Err)
	}
	return ids
}

// subjects reads a tenant's audit log in small pages, and returns the subject of each entry.
func subjects(t *testing.T, c *catalog.Catalog, tenant tenancy.TenantRef, f audit.Filter) (all []string) {
	t.Helper()
	for f.Limit = 2; ; {
		page, next, err := c.TenantAudit(t.Context(), tenant, f)
		require.NoError(t, err)
		require.LessOrEqual(t, len(page), f.Limit)
		for _, entry := range page {
			all = append(all, entry.GetSubject())
		}
		if f.Before = next; next == "" {
			return all
		}
	}
}

func TestReadingATenantsAuditLogScansNoOtherTenantsRows(t *testing.T) {
	t.Parallel()
	c, h := newObserved(t)
	acme := addTenant(t, c, "acme")
	_, err := c.CreateNamespaces(t.Context(), "acme", []string{"a", "b", "c"}, tenancy.Limits{}.WithDefaults())
	require.NoError(t, err)
	cost := func() int64 {
		h.rows.Store(0)
		require.ElementsMatch(t, []string{"acme", "a", "b", "c"}, subjects(t, c, acme, audit.Filter{}))
		return h.rows.Load()
	}
	alone := cost()
	addManyTenants(t, c, 500)
	require.Equal(t, alone, cost())
	require.EqualValues(t, 2*4+2, alone, "two rows per entry, and one per page")
}

func TestFilteringATenantsAuditLog(t *testing.T) {
	t.Parallel()
	c, h := newObserved(t)
	acme, start := addTenant(t, c, "acme"), time.Now().Add(time.Hour)
	now := start
	c, err := catalog.New(h, cluster.NewDirectory(""), catalog.Config{}, func() time.Time { return now }, slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	for i := range 9 {
		now = start.Add(time.Duration(i) * time.Millisecond)
		act := audit.Act{Actor: fmt.Sprint("key:acme/", i%3), Procedure: []string{"S.Create", "S.Delete"}[i%2]}
		require.NoError(t, c.Note(audit.WithAct(t.Context(), act), acme, strconv.Itoa(i), "detail"))
	}
	for want, f := range map[string]audit.Filter{
		"6 3 0": {Actor: "key:acme/0"}, "7 5 3 1": {Act: "dELE"}, "3": {Actor: "key:acme/0", Act: "Delete"}, "1": {Subject: "1"},
		"4 3 2": {Since: start.Add(2 * time.Millisecond), Until: start.Add(5 * time.Millisecond)}, "": {Since: start, Until: start},
	} {
		require.Equal(t, want, strings.Join(subjects(t, c, acme, f), " "))
	}
}

func TestTenantAuditIndexIsBackfilled(t *testing.T) {
	t.Parallel()
	c, h := newObserved(t)
	catalogtest.SetLevel(t, c, 3)
	ctx, unnumbered := t.Context(), tenancy.TenantRef{ID: "acme"}
	first := addTenant(t, c, "acme")
	require.NoError(t, c.Note(ctx, unnumbered, "of the predecessor", ""))
	erase(t, c, "acme")
	acme := addTenant(t, c, "acme")
	require.NoError(t, c.Note(ctx, unnumbered, "before numbers", ""))
	for i := range 11 { // more entries than two backfill steps can process
		id, names := addTenant(t, c, tenantID(fmt.Sprint("busy-", i))).ID, make([]string, 100)
		for n := range names {
			names[n] = fmt.Sprint("n", n)
		}
		_, err := c.CreateNamespaces(ctx, id, names, tenancy.Limits{NamespacesMax: 200})
		require.NoError(t, err)
	}
	require.NoError(t, c.Note(ctx, acme, "late", ""))
	// Delete the per-tenant audit index, to simulate entries from a version that did not write it.
	_, err := h.Propose(ctx, shards.SystemShard, tenancy.SystemTenant, &internalv1.Command{
		NamespaceId: uint64(tenancy.SystemNamespace), Epoch: 1,
		Operation: &internalv1.Command_Delete{Delete: &flotillav1.DeleteRequest{
			Target: &flotillav1.DeleteRequest_Range{Range: &flotillav1.KeyRange{Prefix: []byte("tenant-audit/")}},
		}},
	})
	require.NoError(t, err)

	require.NoError(t, c.UpgradeAlone(ctx, catalogtest.NodeID, &internalv1.NodeRecord{Level: machine.Level}))
	finishSteps(t, c.NumberTenants)
	finishSteps(t, func(ctx context.Context) (bool, error) {
		records, err := c.Records(ctx)
		if err != nil || records.Directory.GetCluster().GetTenantsIndexed() {
			return false, err
		}
		return c.Index(ctx)
	})
	for range 3 {
		_, _, err = c.TenantAudit(ctx, acme, audit.Filter{})
		requireReason(t, err, flotillav1.Reason_REASON_SHARD_BUSY) // the read fails instead of returning a partial log
		_, err = catalogtest.New(t, h, 2).Index(ctx)               // another node continues the backfill
		require.NoError(t, err)
	}
	require.ElementsMatch(t, []string{"acme", "before numbers", "late"}, subjects(t, c, acme, audit.Filter{}))
	removed, _, err := c.ListAudit(ctx, audit.Filter{Number: first.Number, Limit: 10})
	require.NoError(t, err)
	require.Len(t, removed, 3, "operators still see that the predecessor was created, deleted and removed")
}

// The largest batch requests must fit in one transaction, together with their audit index entries. The test first sets a checkpoint for
// incremental backups. That turns on change tracking, which adds an operation for each tenant and namespace.
func TestLargestBatchRequestsFitInOneTransaction(t *testing.T) {
	t.Parallel()
	c, _ := newObserved(t)
	_, _, err := c.SetMark(t.Context(), nil)
	require.NoError(t, err)
	ids := addManyTenants(t, c, 200)
	names := make([]string, namespaces.CreatedMax)
	for i := range names {
		names[i] = fmt.Sprint("n", i)
	}
	_, err = c.CreateNamespaces(t.Context(), ids[0], names, tenancy.Limits{NamespacesMax: 200})
	require.NoError(t, err)
	require.NoError(t, c.DeleteNamespaces(t.Context(), ids[0], names))
	_, err = c.DeleteTenants(t.Context(), ids, 0)
	require.NoError(t, err)
	gone, err := c.EraseTenants(t.Context(), ids)
	require.NoError(t, err)
	require.NotEmpty(t, gone)
}
