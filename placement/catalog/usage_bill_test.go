package catalog_test

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// prepareBills assigns numeric IDs to the tenants, and builds the indexes that billing needs. In production, a background task does that
// after an upgrade.
func (m marked) prepareBills() {
	m.t.Helper()
	for more := true; more; {
		var err error
		more, err = m.NumberTenants(m.t.Context())
		require.NoError(m.t, err)
	}
	m.index()
}

// store writes the given number of bytes to a namespace.
func (m marked) store(tenant tenancy.TenantID, namespace string, bytes int) {
	m.t.Helper()
	at, err := m.Route(m.t.Context(), tenant, namespace)
	require.NoError(m.t, err)
	require.Eventually(m.t, func() bool { // the shard meters storage only once all its nodes support metering
		_, err := m.host.Propose(m.t.Context(), at.Shard, tenant, &internalv1.Command{
			NamespaceId: uint64(at.Namespace), Epoch: at.Epoch,
			Operation: &internalv1.Command_Put{Put: &flotillav1.PutRequest{Key: []byte("k"), Value: make([]byte, bytes)}},
		})
		later := time.Now().Add(time.Hour)
		stored, _ := m.host.Query(m.t.Context(), at.Shard, at.Namespace, 0, &internalv1.StoredUsageRequest{
			StartHour: uint64(later.Unix()) / 3600, EndHour: uint64(later.Unix())/3600 + 1, NowMs: uint64(later.UnixMilli()),
		})
		response, _ := stored.(*internalv1.StoredUsageResponse)
		return err == nil && len(response.GetHours()) > 0
	}, waitMax, waitTick)
}

// TestBillIsTheSameForAnyPageSize covers tenants with no namespace, the default namespace, a named namespace, and many namespaces.
func TestBillIsTheSameForAnyPageSize(t *testing.T) {
	t.Parallel()
	const tenants = 11
	m, ctx := newMarked(t, tenants), t.Context()
	m.prepareBills()
	hour := uint64(time.Now().Unix())/3600 + 2 // a full hour without changes
	want := make(map[tenancy.TenantID][2]uint64)
	for i := range tenants {
		id, names := tenancy.TenantID(fmt.Sprint("t-", i)), [][]string{{}, {"default"}, {"other"}, {"a", "b", "c", "d", "e", "f", "g", "h", "default"}}[i%4]
		require.NoError(t, m.DeleteNamespaces(ctx, id, []string{"default"}))
		if len(names) > 0 {
			_, err := m.CreateNamespaces(ctx, id, names, tenancy.Limits{}.WithDefaults())
			require.NoError(t, err)
		}
		for _, name := range names {
			m.store(id, name, 100*i)
		}
		tenant, err := m.Tenant(ctx, id)
		require.NoError(t, err)
		require.NoError(t, m.WriteUsage(ctx, []usage.Row{{Tenant: tenant.Usage.Tenant, Hour: hour, Boot: "b", Usage: &flotillav1.Usage{Requests: uint64(i)}}}))
		want[id] = [2]uint64{uint64(i), uint64(len(names) * (100*i + len("k")) * 3600)}
	}

	later := m.hoursLater(4)
	for limit, pagesWanted := range map[uint64]int{1: 11, 2: 6, 3: 4, 5: 3, 100: 1} {
		got, pages := make(map[tenancy.TenantID][2]uint64), 0
		for after, more := tenancy.TenantNumber(0), true; more; more, pages = after != 0, pages+1 {
			var page []usage.Billed
			var err error
			page, after, err = later.BillPresent(ctx, after, limit, hour, hour)
			require.NoError(t, err)
			for _, b := range page {
				require.NotContains(t, got, b.Tenant.ID)
				require.EqualValues(t, 1, b.Entries)
				got[b.Tenant.ID] = [2]uint64{b.Total.GetRequests(), b.Total.GetStoredByteSeconds()}
			}
		}
		require.Equal(t, want, got, "in pages of %d", limit)
		require.Equal(t, pagesWanted, pages, "in pages of %d", limit)
	}
}

// A deleted namespace is billed until its data is purged. The test also erases the first three tenants, so that the first page of the
// bill has to skip a gap in the numeric tenant IDs.
func TestBillIncludesDeletedNamespacesThatAreNotYetPurged(t *testing.T) {
	t.Parallel()
	m, ctx := newMarked(t, 4), t.Context()
	m.prepareBills()
	m.store("t-3", "default", 1000)
	require.NoError(t, m.DeleteNamespaces(ctx, "t-3", []string{"default"}))
	for _, gone := range []tenancy.TenantID{"t-0", "t-1", "t-2"} {
		_, err := m.DeleteTenant(ctx, gone, 0)
		require.NoError(t, err)
		_, err = m.EraseTenant(ctx, gone)
		require.NoError(t, err)
	}
	hour := uint64(time.Now().Unix())/3600 + 2
	page, _, err := m.hoursLater(4).BillPresent(ctx, 0, 1, hour, hour)
	require.NoError(t, err)
	require.Len(t, page, 1)
	require.EqualValues(t, 1001*3600, page[0].Total.GetStoredByteSeconds())
}

func TestPagesOfTheBillHoldFewerTenantsWhenTenantsAreBusy(t *testing.T) {
	t.Parallel()
	for entries, want := range map[uint64]uint64{1: 396_039, 720: 555, 1_000_000: 8} {
		require.Equal(t, want, usage.BillLimit(slices.Repeat([]usage.Billed{{Entries: entries}}, 100)), entries)
	}
}

// hoursLater returns a catalog whose clock is ahead by the given number of hours.
func (m marked) hoursLater(hours int) *catalog.Catalog {
	m.t.Helper()
	now := func() time.Time { return time.Now().Add(time.Duration(hours) * time.Hour) }
	later, err := catalog.New(m.host, cluster.NewDirectory(""), catalog.Config{}, now, slog.New(slog.DiscardHandler))
	require.NoError(m.t, err)
	return later
}
