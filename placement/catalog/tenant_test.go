package catalog_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

func tenantID(name string) tenancy.TenantID { return tenancy.TenantID(name) }

// In a bulk request, invalid tenants do not prevent the creation of the valid tenants, even if the request spans several transactions.
func TestInvalidTenantsDoNotFailABulkCreation(t *testing.T) {
	t.Parallel()
	c, _ := newTimed(t)
	ctx := t.Context()
	require.NoError(t, c.CreateTenant(ctx, "taken"))
	var list []tenants.NewTenant
	for i := range 230 {
		list = append(list, tenants.NewTenant{ID: tenantID(fmt.Sprintf("t-%03d", i)), Namespace: "default", Key: &tenants.APIKey{ID: fmt.Sprintf("key-%03d", i)}})
	}
	list[0].ID, list[101].ID = "taken", "t-000"
	list[5].ID, list[6].ID, list[7].Plan, list[8].Namespace = "Bad", "flotilla-x", "gold", "a/b"
	list[229].ID = "t-100" // a duplicate ID
	results := c.CreateTenants(ctx, list)
	require.Len(t, results, len(list))
	for i, r := range results {
		switch i {
		case 0, 229:
			require.ErrorAs(t, r.Err, new(*tenancy.AlreadyExistsError), i)
		case 5, 6, 8:
			require.ErrorAs(t, r.Err, new(*tenancy.InvalidNameError), i)
		case 7:
			require.ErrorAs(t, r.Err, new(*tenancy.PlanNotFoundError))
		default:
			require.NoError(t, r.Err, i)
			require.Equal(t, tenants.Active, r.Tenant.State)
			require.Equal(t, tenancy.PlanStandard, r.Tenant.Plan)
			require.Equal(t, uint64(1), r.Tenant.Namespaces)
			key, err := c.APIKey(ctx, list[i].Key.ID)
			require.NoError(t, err)
			require.Equal(t, list[i].ID, key.Tenant)
		}
		if r.Err != nil {
			require.Nil(t, r.Tenant)
			_, err := c.APIKey(ctx, list[i].Key.ID)
			require.ErrorIs(t, err, tenancy.ErrUnauthenticated, "a rejected tenant has no API key")
		}
	}
	entries, _, err := c.ListAudit(ctx, audit.Filter{Limit: 1000})
	require.NoError(t, err)
	require.Len(t, entries, 1+230-6, "rejected tenants are not audited")
}

func TestTransitionsBetweenTenantStates(t *testing.T) {
	t.Parallel()
	c, clock := newTimed(t)
	ctx := t.Context()
	newTimedTenant(t, c, "acme")
	state := func(want internalv1.TenantState) {
		t.Helper()
		got, err := c.Tenant(ctx, "acme")
		require.NoError(t, err)
		require.Equal(t, want, got.State)
	}
	for _, change := range []func(tenancy.TenantID) (*tenants.Tenant, error){
		func(id tenancy.TenantID) (*tenants.Tenant, error) { return c.SuspendTenant(ctx, id) },
		func(id tenancy.TenantID) (*tenants.Tenant, error) { return c.ResumeTenant(ctx, id) },
		func(id tenancy.TenantID) (*tenants.Tenant, error) { return c.DeleteTenant(ctx, id, 0) },
		func(id tenancy.TenantID) (*tenants.Tenant, error) {
			return c.SetTenantLimits(ctx, id, tenants.LimitsUpdate{})
		},
	} {
		_, err := change("nobody")
		require.ErrorIs(t, err, tenancy.ErrTenantNotFound)
	}
	_, err := c.SuspendTenant(ctx, "acme")
	require.NoError(t, err)
	state(tenants.Suspended)
	_, err = c.ResumeTenant(ctx, "acme")
	require.NoError(t, err)
	state(tenants.Active)

	deleted, err := c.DeleteTenant(ctx, "acme", time.Hour)
	require.NoError(t, err)
	require.Equal(t, clock.Now().Add(time.Hour), deleted.PurgeTime)
	state(tenants.Deleting)
	_, err = c.SuspendTenant(ctx, "acme")
	require.ErrorAs(t, err, new(*tenancy.WrongStateError))
	_, err = c.DeleteTenant(ctx, "acme", 0)
	require.ErrorAs(t, err, new(*tenancy.WrongStateError), "a second deletion cannot shorten the grace period")
	_, err = c.CreateNamespaces(ctx, "acme", []string{"late"}, tenancy.Limits{}.WithDefaults())
	require.ErrorAs(t, err, new(*tenancy.WrongStateError))
	due := func() []tenancy.TenantID {
		list, err := c.DueTenants(ctx, 10)
		require.NoError(t, err)
		return list
	}
	clock.move(time.Hour - time.Millisecond)
	require.Empty(t, due())
	_, err = c.EraseTenant(ctx, "acme")
	require.Error(t, err, "the grace period has not ended")
	_, err = c.ResumeTenant(ctx, "acme")
	require.NoError(t, err, "a tenant can be resumed until its grace period ends")
	state(tenants.Active)
	clock.move(time.Hour)
	require.Empty(t, due())

	_, err = c.DeleteTenant(ctx, "acme", time.Minute)
	require.NoError(t, err)
	clock.move(time.Minute)
	require.Equal(t, []tenancy.TenantID{"acme"}, due())
	_, err = c.ResumeTenant(ctx, "acme")
	require.ErrorAs(t, err, new(*tenancy.WrongStateError), "its data is being removed")
	_, err = c.APIKey(ctx, "k1")
	require.NoError(t, err, "the erasure has not started")
}

// TestTenantsAreErasedInBatches checks that deleted tenants of any size are erased in batches that fit in a transaction. A tenant that was
// not deleted is kept.
func TestTenantsAreErasedInBatches(t *testing.T) {
	t.Parallel()
	c, _ := newTimed(t)
	ctx := t.Context()
	var made []tenants.NewTenant
	var left []tenancy.TenantID
	for i := range 70 {
		name := tenantID(fmt.Sprintf("t-%02d", i))
		made, left = append(made, tenants.NewTenant{ID: name, Namespace: "default", Key: &tenants.APIKey{ID: fmt.Sprint("key-", i)}}), append(left, name)
	}
	c.CreateTenants(ctx, made)
	for _, large := range left[67:] {
		var names []string
		for i := range 99 {
			names = append(names, fmt.Sprint("n", i))
		}
		_, err := c.CreateNamespaces(ctx, large, names, tenancy.Limits{}.WithDefaults())
		require.NoError(t, err)
	}
	for _, tenant := range left[1:] {
		_, err := c.DeleteTenant(ctx, tenant, 0)
		require.NoError(t, err)
	}
	var sizes []int
	for len(left) > 1 {
		gone, err := c.EraseTenants(ctx, left)
		require.NoError(t, err)
		sizes, left = append(sizes, len(gone)), slices.DeleteFunc(left, func(id tenancy.TenantID) bool { return slices.Contains(gone, id) })
	}
	require.Greater(t, sizes[0], 50)
	tenants, _, err := c.ListTenants(ctx, "", 10)
	require.NoError(t, err)
	require.Len(t, tenants, 1)
	_, err = c.APIKey(ctx, "key-0")
	require.NoError(t, err)
	_, err = c.APIKey(ctx, "key-69")
	require.ErrorIs(t, err, tenancy.ErrUnauthenticated)
	namespaces, err := c.CountNamespaces(ctx)
	require.NoError(t, err)
	require.EqualValues(t, 1, namespaces)
	purges, err := c.Purges(ctx, 0)
	require.NoError(t, err)
	require.Len(t, purges, 69+3*99)
	require.NoError(t, c.PurgedAll(ctx, purges[1:]))
	rest, err := c.Purges(ctx, 0)
	require.NoError(t, err)
	require.Equal(t, purges[:1], rest)
}

// Two catalogs concurrently erase a tenant that is too large to erase in one step. The test then reuses the tenant's name.
func TestLargeTenantIsErasedInSeveralSteps(t *testing.T) {
	t.Parallel()
	catalogs := startCatalogs(t, 2, 2)
	c := catalogs[0]
	ctx := t.Context()
	for _, name := range []tenancy.TenantID{"acme", "acme-b"} {
		require.NoError(t, c.CreateTenant(ctx, name))
		for i := range 3 {
			var names []string
			for j := range 75 {
				names = append(names, fmt.Sprintf("ns-%d-%d", i, j))
			}
			_, err := c.CreateNamespaces(ctx, name, names, tenancy.Limits{}.WithDefaults())
			require.NoError(t, err)
		}
		for i := range 130 {
			_, err := c.CreateAPIKey(ctx, tenants.APIKey{ID: fmt.Sprintf("%s-%03d", name, i), Tenant: name})
			require.NoError(t, err)
		}
		require.NoError(t, c.SetIssuer(ctx, name, &flotillav1.Issuer{Name: "ci"}, false, nil))
	}
	_, err := c.DeleteTenant(ctx, "acme", 0)
	require.NoError(t, err)
	finished := make(chan int, len(catalogs))
	for _, c := range catalogs {
		go func() {
			slices := 0
			for done := false; !done; slices++ {
				var err error
				if done, err = c.EraseTenant(ctx, "acme"); err != nil {
					break // the other catalog has finished the erasure
				}
			}
			finished <- slices
		}()
	}
	require.GreaterOrEqual(t, <-finished+<-finished, 3)
	_, err = c.Tenant(ctx, "acme")
	require.ErrorIs(t, err, tenancy.ErrTenantNotFound)
	due, err := c.DueTenants(ctx, 10)
	require.NoError(t, err)
	require.Empty(t, due)
	_, err = c.APIKey(ctx, "acme-007")
	require.ErrorIs(t, err, tenancy.ErrUnauthenticated)
	purges, err := c.Purges(ctx, 1000)
	require.NoError(t, err)
	require.Len(t, purges, 225, "each of its namespaces, once")

	made := c.CreateTenants(ctx, []tenants.NewTenant{{ID: "acme", Namespace: "ns-0-0"}})
	require.NoError(t, made[0].Err)
	issuers, err := c.Issuers(ctx, "acme")
	require.NoError(t, err)
	require.Empty(t, issuers.List)
	keys, err := c.ListAPIKeys(ctx, "acme")
	require.NoError(t, err)
	require.Empty(t, keys)
	neighbor, err := c.Tenant(ctx, "acme-b")
	require.NoError(t, err)
	require.Equal(t, uint64(225), neighbor.Namespaces, "a tenant whose name has the same prefix is unaffected")
	require.Equal(t, uint64(130), neighbor.APIKeys)
	list, _, err := c.ListNamespaces(ctx, "acme", "", 1000)
	require.NoError(t, err)
	require.Len(t, list, 1)
}

func TestNamespacesAreDeletedAtomically(t *testing.T) {
	t.Parallel()
	c, _ := newTimed(t)
	ctx := t.Context()
	require.ErrorIs(t, c.DeleteNamespaces(ctx, "nobody", []string{"a"}), tenancy.ErrTenantNotFound)
	newTimedTenant(t, c, "acme")
	_, err := c.CreateNamespaces(ctx, "acme", []string{"a", "b"}, tenancy.Limits{}.WithDefaults())
	require.NoError(t, err)
	for _, names := range [][]string{{"a", "none"}, {"a", "a"}} {
		require.ErrorIs(t, c.DeleteNamespaces(ctx, "acme", names), tenancy.ErrNamespaceNotFound)
	}
	before, err := c.Route(ctx, "acme", "a")
	require.NoError(t, err)
	require.NoError(t, c.DeleteNamespaces(ctx, "acme", []string{"a", "b"}))
	_, err = c.Route(ctx, "acme", "a")
	require.ErrorIs(t, err, tenancy.ErrNamespaceNotFound)
	_, err = c.CreateNamespaces(ctx, "acme", []string{"a"}, tenancy.Limits{}.WithDefaults())
	require.NoError(t, err)
	after, err := c.Route(ctx, "acme", "a")
	require.NoError(t, err)
	require.NotEqual(t, before.Namespace, after.Namespace, "a number is never used again")
	tenant, err := c.Tenant(ctx, "acme")
	require.NoError(t, err)
	require.Equal(t, uint64(2), tenant.Namespaces)
	purges, err := c.Purges(ctx, 10)
	require.NoError(t, err)
	require.Len(t, purges, 2)
	require.Equal(t, before.Epoch+1, purges[0].Epoch)
	for _, p := range purges {
		for more := true; more; {
			more, err = c.DropSlice(ctx, p, 1)
			require.NoError(t, err)
		}
		more, err := c.DropSlice(ctx, p, 1)
		require.NoError(t, err, "DropSlice is idempotent")
		require.False(t, more)
		require.NoError(t, c.Purged(ctx, p))
		require.NoError(t, c.Purged(ctx, p))
	}
	purges, err = c.Purges(ctx, 10)
	require.NoError(t, err)
	require.Empty(t, purges)
}

// TestIssuersAreBounded checks the limits on the number and size of a tenant's OIDC issuers.
func TestIssuersAreBounded(t *testing.T) {
	t.Parallel()
	c, _ := newTimed(t)
	ctx := t.Context()
	require.ErrorIs(t, c.SetIssuer(ctx, "nobody", &flotillav1.Issuer{Name: "a"}, false, nil), tenancy.ErrTenantNotFound)
	newTimedTenant(t, c, "acme")
	require.ErrorIs(t, c.DeleteIssuer(ctx, "acme", "a", nil), tenants.ErrIssuerNotFound)
	for i := range 16 {
		require.NoError(t, c.SetIssuer(ctx, "acme", &flotillav1.Issuer{Name: fmt.Sprintf("i-%02d", i)}, false, nil))
	}
	require.ErrorAs(t, c.SetIssuer(ctx, "acme", &flotillav1.Issuer{Name: "one-more"}, false, nil), new(*tenancy.QuotaError))
	require.NoError(t, c.SetIssuer(ctx, "acme", &flotillav1.Issuer{Name: "i-03", Issuer: "https://other.example"}, false, nil), "an existing issuer can be replaced at the limit")
	var refused *tenancy.QuotaError
	for i := 0; refused == nil; i++ {
		err := c.SetIssuer(ctx, "acme", &flotillav1.Issuer{Name: fmt.Sprintf("i-%02d", i), Jwks: strings.Repeat("k", 64<<10)}, false, nil)
		if err != nil {
			require.ErrorAs(t, err, &refused)
			require.Equal(t, 7, i, "eight of the largest sets of keys do not fit into 512 KiB with the rest")
		}
	}
	before, err := c.Issuers(ctx, "acme")
	require.NoError(t, err)
	require.Len(t, before.List, 16)
	require.NoError(t, c.DeleteIssuer(ctx, "acme", "i-03", nil))
	after, err := c.Issuers(ctx, "acme")
	require.NoError(t, err)
	require.Len(t, after.List, 15)
	require.Greater(t, after.Revision, before.Revision)
}

// An earlier version accepted tenant limits that are below the current minimums. Such limits are raised when they are read, so that a
// later update does not fail validation.
func TestLegacyLimitsAreRaisedToTheCurrentMinimum(t *testing.T) {
	t.Parallel()
	c, _ := newTimed(t)
	newTimedTenant(t, c, "acme")
	_, err := c.SetTenantLimits(t.Context(), "acme", tenants.LimitsUpdate{Own: &flotillav1.Limits{RequestBytesMax: 1, KeysMax: 7}})
	require.NoError(t, err)
	tenant, err := c.Tenant(t.Context(), "acme")
	require.NoError(t, err)
	require.EqualValues(t, tenancy.RequestBytesMin, tenant.Own.GetRequestBytesMax())
	require.EqualValues(t, 7, tenant.Own.GetKeysMax())
	require.Equal(t, tenancy.RequestBytesMin, tenant.Limits.RequestBytesMax)
}
