package catalog_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/flotillakv/flotilla/internal/testkit/fakeclock"
	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
)

// TestManyNamespacesWakeConcurrently sends the first requests for a thousand sleeping (idle) namespaces to two nodes. That many requests
// exceed the limit on concurrent wake-ups. The test uses the fake clock, because the calls would time out on a busy machine.
func TestManyNamespacesWakeConcurrently(t *testing.T) { fakeclock.Test(t, wakeManyAtOnce) }

func wakeManyAtOnce(t *testing.T) {
	t.Helper()
	running, ctx := shardstest.Start(t, prometheus.NewRegistry(), 2, 3), t.Context()
	shardstest.RaiseLevel(t, running, 2, 3)
	host := catalogtest.NewHost(running)
	catalogtest.New(t, host, 2, 3)
	catalogs := []*catalog.Catalog{follow(t, host, catalog.Config{}).Catalog, follow(t, host, catalog.Config{}).Catalog}
	names := make([]string, namespaces.CreatedMax)
	for i := range names {
		names[i] = fmt.Sprint("ns-", i)
	}
	var tenants []tenancy.TenantID
	for i := range 10 {
		tenant := tenancy.TenantID(fmt.Sprint("tenant-", i))
		require.NoError(t, catalogs[0].CreateTenant(ctx, tenant))
		_, err := catalogs[0].CreateNamespaces(ctx, tenant, names, tenancy.Limits{}.WithDefaults())
		require.NoError(t, err)
		tenants = append(tenants, tenant)
	}
	all := func(atOnce int, do func(i int, tenant tenancy.TenantID, name string) error) {
		t.Helper()
		var group errgroup.Group
		group.SetLimit(atOnce)
		for _, tenant := range tenants {
			for i, name := range names {
				group.Go(func() error { return do(i, tenant, name) })
			}
		}
		require.NoError(t, group.Wait())
	}
	asleep := func() (n int) {
		for _, tenant := range tenants {
			list, _, err := catalogs[0].ListNamespaces(ctx, tenant, "", 1000)
			require.NoError(t, err)
			n += len(slices.DeleteFunc(list, func(ns namespaces.Namespace) bool { return !ns.Asleep }))
		}
		return n
	}
	all(100, func(i int, tenant tenancy.TenantID, name string) error {
		if err := catalogs[i%2].Sleep(ctx, tenant, name); err != nil {
			return err
		}
		_, err := catalogs[i%2].Locate(ctx, tenant, name)
		return err
	})
	require.Equal(t, 1000, asleep())
	all(-1, func(i int, tenant tenancy.TenantID, name string) error {
		_, err := catalogs[i%2].Route(ctx, tenant, name)
		return err
	})
	require.Zero(t, asleep())
}
