package catalog_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
)

func TestUsage(t *testing.T) {
	t.Parallel()
	c := catalogtest.New(t, catalogtest.NewHost(shardstest.Start(t, prometheus.NewRegistry(), 2)), 2)
	row := func(tenant tenancy.TenantID, hour uint64, boot string, requests uint64) usage.Row {
		return usage.Row{Tenant: tenancy.TenantRef{ID: tenant}, Hour: hour, Boot: boot, Usage: &flotillav1.Usage{Requests: requests, BytesIn: 2 * requests}}
	}
	text := func(tenant tenancy.TenantID, first, last uint64) (text []string) {
		hours, err := c.Usage(t.Context(), tenants.UsageSource{Tenant: tenancy.TenantRef{ID: tenant}, NamedHour: 1}, first, last)
		require.NoError(t, err)
		for _, hour := range slices.Sorted(maps.Keys(hours)) {
			require.Equal(t, 2*hours[hour].GetRequests(), hours[hour].GetBytesIn())
			text = append(text, fmt.Sprintf("%d:%d", hour, hours[hour].GetRequests()))
		}
		return text
	}
	require.Empty(t, text("acme", 0, 1<<30))
	require.NoError(t, c.WriteUsage(t.Context(), []usage.Row{
		row("acme", 500_000, "a", 1), row("acme", 500_000, "b", 10), row("acme", 500_002, "a", 100),
		row("acme-2", 500_000, "a", 1000), row("acm", 500_000, "a", 1000),
	}))
	require.Equal(t, []string{"500000:11", "500002:100"}, text("acme", 499_999, 500_003))
	require.Equal(t, []string{"500000:11"}, text("acme", 500_000, 500_001))
	require.Equal(t, []string{"500002:100"}, text("acme", 500_001, 500_002))

	require.NoError(t, c.WriteUsage(t.Context(), []usage.Row{row("acme", 500_000, "a", 5)}))
	require.Equal(t, []string{"500000:15", "500002:100"}, text("acme", 0, 1<<30), "a row is written over")
	require.Equal(t, []string{"500000:1000"}, text("acme-2", 0, 1<<30))

	later := row("acme", 500_001+400*24, "c", 7)
	require.NoError(t, c.WriteUsage(t.Context(), []usage.Row{later}))
	require.Len(t, text("acme", 0, 1<<30), 3)
	later.First = true
	require.NoError(t, c.WriteUsage(t.Context(), []usage.Row{later}))
	require.Equal(t, []string{"500002:100", "509601:7"}, text("acme", 0, 1<<30), "usage older than 400 days is deleted")
	require.Equal(t, []string{"500000:1000"}, text("acme-2", 0, 1<<30), "other tenants' usage is kept")
}

func TestNamespacesByShard(t *testing.T) {
	t.Parallel()
	c := catalogtest.New(t, catalogtest.NewHost(shardstest.Start(t, prometheus.NewRegistry(), 2)), 2)
	require.NoError(t, c.CreateTenant(t.Context(), "acme"))
	_, err := c.CreateNamespaces(t.Context(), "acme", []string{"a", "b", "c"}, tenancy.Limits{}.WithDefaults())
	require.NoError(t, err)
	pages, after := 0, ""
	found := map[tenancy.NamespaceID]bool{}
	for {
		byShard, next, err := c.NamespacesByShard(t.Context(), "acme", after, 2)
		require.NoError(t, err)
		for _, list := range byShard {
			for _, id := range list {
				found[id] = true
			}
		}
		pages++
		if after = next; next == "" {
			break
		}
	}
	require.Len(t, found, 3)
	require.Equal(t, 2, pages)
}

// Usage expires after 400 days even if its tenant still exists. Cleanup may skip a tenant only if that tenant is too new to have expired
// usage.
func TestOldUsageOfAnExistingTenantExpires(t *testing.T) {
	t.Parallel()
	c, ctx := startCatalogs(t, 1, 2)[0], t.Context()
	require.NoError(t, c.CreateTenant(ctx, "acme"))
	acme, err := c.Tenant(ctx, "acme")
	require.NoError(t, err)
	created := uint64(acme.CreateTime.Unix()) / 3600
	for later, kept := range []int{1, 2, 2} {
		hour := []uint64{created, created + 400*24, created + 400*24 + 1}[later]
		require.NoError(t, c.WriteUsage(ctx, []usage.Row{{Tenant: acme.Usage.Tenant, Hour: hour, Boot: "a", Usage: &flotillav1.Usage{Requests: 1}, First: true}}))
		hours, err := c.Usage(ctx, acme.Usage, 0, 1<<30)
		require.NoError(t, err)
		require.Len(t, hours, kept)
	}
}
