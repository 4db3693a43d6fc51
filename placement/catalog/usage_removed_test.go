package catalog_test

import (
	"log/slog"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/proto"

	"github.com/flotillakv/flotilla/placement/catalog"
	"github.com/flotillakv/flotilla/placement/catalog/audit"
	"github.com/flotillakv/flotilla/placement/catalog/catalogtest"
	"github.com/flotillakv/flotilla/placement/catalog/cluster"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	"github.com/flotillakv/flotilla/placement/catalog/usage"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/shards"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/shards/shardstest"
	"github.com/flotillakv/flotilla/tenancy"
)

// store holds the catalog records of a test cluster. Its tenants have no numeric IDs until the upgrade method is called.
type store struct {
	*catalog.Catalog
	t     *testing.T
	host  *catalogtest.Host
	clock *clock
}

func newStore(t *testing.T) *store {
	t.Helper()
	s := &store{t: t, host: catalogtest.NewHost(shardstest.Start(t, prometheus.NewRegistry(), 2)), clock: &clock{now: time.UnixMilli(1_800_000_000_000)}}
	catalogtest.SetLevel(t, catalogtest.New(t, s.host, 2), 3)
	s.restart()
	return s
}

// restart discards the catalog's in-memory state.
func (s *store) restart() {
	s.t.Helper()
	var err error
	s.Catalog, err = catalog.New(s.host, cluster.NewDirectory(""), catalog.Config{}, s.clock.Now, slog.New(slog.DiscardHandler))
	require.NoError(s.t, err)
}

func (s *store) hour() uint64 { return uint64(s.clock.Now().Unix()) / 3600 }

// upgrade simulates upgrading the only node to the current version.
func (s *store) upgrade() {
	s.t.Helper()
	require.NoError(s.t, s.UpgradeAlone(s.t.Context(), catalogtest.NodeID, &internalv1.NodeRecord{Level: machine.Level, Version: "new"}))
}

// tenantOfBefore writes a tenant record in the old format, which has no numeric tenant ID.
func (s *store) tenantOfBefore(name string) {
	s.t.Helper()
	putRecord(s.t, s.host, "tenants/"+name, &internalv1.TenantRecord{CreateTimeMs: uint64(s.clock.Now().UnixMilli()), Plan: "free"})
}

// putRecord writes a catalog record directly, to simulate an older version.
func putRecord(t *testing.T, host catalog.Host, key string, record proto.Message) {
	t.Helper()
	value, err := proto.Marshal(record)
	require.NoError(t, err)
	_, err = host.Propose(t.Context(), shards.SystemShard, tenancy.SystemTenant, &internalv1.Command{
		NamespaceId: uint64(tenancy.SystemNamespace), Epoch: 1,
		Operation: &internalv1.Command_Put{Put: &flotillav1.PutRequest{Key: []byte(key), Value: value}},
	})
	require.NoError(t, err)
}

// use records a tenant's requests in the current hour.
func (s *store) use(of tenancy.TenantRef, requests uint64) {
	s.t.Helper()
	require.NoError(s.t, s.WriteUsage(s.t.Context(), []usage.Row{
		{Tenant: of, Hour: s.hour(), Boot: "boot", Usage: &flotillav1.Usage{Requests: requests}, First: true},
	}))
}

// requests returns a tenant's total request count.
func (s *store) requests(of tenants.UsageSource) (sum uint64) {
	s.t.Helper()
	usage, err := s.Usage(s.t.Context(), of, 0, 1<<31)
	require.NoError(s.t, err)
	for hour := range maps.Values(usage) {
		sum += hour.GetRequests()
	}
	return sum
}

func (s *store) tenant(name tenancy.TenantID) *tenants.Tenant {
	s.t.Helper()
	found, err := s.Tenant(s.t.Context(), name)
	require.NoError(s.t, err)
	return found
}

// remove deletes a tenant and its data.
func (s *store) remove(name tenancy.TenantID) {
	s.t.Helper()
	_, err := s.DeleteTenant(s.t.Context(), name, 0)
	require.NoError(s.t, err)
	done, err := s.EraseTenant(s.t.Context(), name)
	require.NoError(s.t, err)
	require.True(s.t, done)
}

// number assigns numeric IDs to all tenants. It first discards the catalog's in-memory state, to simulate a new leader.
func (s *store) number() {
	s.t.Helper()
	s.restart()
	for more := true; more; {
		var err error
		more, err = s.NumberTenants(s.t.Context())
		require.NoError(s.t, err)
	}
}

func (s *store) removed() []*usage.RemovedTenant {
	s.t.Helper()
	list, _, err := s.ListRemovedTenants(s.t.Context(), 0, 1000)
	require.NoError(s.t, err)
	return list
}

// A tenant does not inherit the usage of an earlier tenant that had the same name. The earlier tenant's usage stays readable for the
// retention period.
func TestUsageIsKeyedByNumericTenantID(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	s.upgrade()
	ctx := t.Context()
	var numbers []tenancy.TenantNumber
	for i := range 3 {
		require.NoError(t, s.CreateTenant(ctx, "acme"))
		made := s.tenant("acme")
		require.NotZero(t, made.Number)
		require.NotContains(t, numbers, made.Number)
		require.Zero(t, s.requests(made.Usage), "usage of earlier tenants with the same name is not inherited")
		s.use(made.Usage.Tenant, uint64(i+1))
		require.EqualValues(t, i+1, s.requests(made.Usage))
		numbers = append(numbers, made.Number)
		s.remove("acme")
		s.use(made.Usage.Tenant, 10*uint64(i+1)) // a late flush from a gateway
	}
	list := s.removed()
	require.Len(t, list, 3)
	for i, r := range list {
		require.Equal(t, tenancy.TenantRef{ID: "acme", Number: numbers[i]}, r.Tenant)
		require.Equal(t, s.clock.Now(), r.RemoveTime)
		require.EqualValues(t, 10*(i+1), s.requests(r.Usage))
	}
	second, err := s.RemovedTenant(ctx, numbers[1])
	require.NoError(t, err)
	require.Equal(t, list[1], second)
	page, more, err := s.ListRemovedTenants(ctx, numbers[0], 1)
	require.NoError(t, err)
	require.True(t, more)
	require.Equal(t, list[1:2], page)
	entries, _, err := s.ListAudit(ctx, audit.Filter{Tenant: "acme", Number: numbers[1], Limit: 100})
	require.NoError(t, err)
	require.Len(t, entries, 3, "only the second tenant's creation, deletion and removal are listed")

	s.clock.move(400*24*time.Hour - time.Minute)
	finishSteps(t, s.ForgetUsage)
	require.Equal(t, list, s.removed())
	s.clock.move(time.Hour)
	for more = true; more; {
		more, err = s.ForgetUsage(ctx)
		require.NoError(t, err)
	}
	require.Empty(t, s.removed())
	for _, r := range list {
		require.Zero(t, s.requests(r.Usage))
	}
	_, err = s.RemovedTenant(ctx, numbers[1])
	require.ErrorIs(t, err, usage.ErrRemovedTenantNotFound)
}

// TestLegacyTenantsGetNumericIDs upgrades old data, in which usage is keyed by tenant name instead of numeric ID. Every tenant keeps its
// usage, even a removed tenant.
func TestLegacyTenantsGetNumericIDs(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	ctx := t.Context()
	named := func(name tenancy.TenantID) tenancy.TenantRef { return tenancy.TenantRef{ID: name} }
	s.use(named("gone"), 1) // a removed tenant whose name is unused
	s.use(named("acme"), 2) // a removed tenant whose name was reused
	s.clock.move(time.Hour)
	s.use(named("acme"), 4)
	s.clock.move(time.Hour)
	s.tenantOfBefore("acme")
	s.tenantOfBefore("acme-b") // sorts before the rows of acme
	s.use(named("acme"), 8)
	s.use(named("acme-b"), 16)
	require.EqualValues(t, 8, s.requests(s.tenant("acme").Usage), "before there are numbers")

	s.clock.move(time.Hour)
	s.tenantOfBefore("gone")
	s.use(named("gone"), 32)
	s.clock.move(time.Hour)
	s.use(named("gone"), 64)
	require.Zero(t, s.tenant("acme").Number)

	s.upgrade()
	s.number()
	s.number() // a new leader repeats the numbering, and finds nothing to do
	acme := s.tenant("acme")
	require.NotZero(t, acme.Number)
	s.use(acme.Usage.Tenant, 128)
	require.EqualValues(t, 8+128, s.requests(acme.Usage))
	require.EqualValues(t, 16, s.requests(s.tenant("acme-b").Usage))
	require.EqualValues(t, 32+64, s.requests(s.tenant("gone").Usage))
	former := make(map[tenancy.TenantID]uint64)
	for _, r := range s.removed() {
		former[r.Tenant.ID] = s.requests(r.Usage)
		require.False(t, r.RemoveTime.Before(r.CreateTime))
	}
	require.Equal(t, map[tenancy.TenantID]uint64{"gone": 1, "acme": 6}, former)

	s.remove("acme")
	require.NoError(t, s.CreateTenant(ctx, "acme"))
	require.Zero(t, s.requests(s.tenant("acme").Usage))
	last := slices.MaxFunc(s.removed(), func(a, b *usage.RemovedTenant) int { return a.RemoveTime.Compare(b.RemoveTime) })
	require.Equal(t, acme.Number, last.Tenant.Number)
	require.EqualValues(t, 8+128, s.requests(last.Usage))
}

// TestInterruptedAssignmentOfNumericTenantIDsResumes interrupts the assignment of numeric tenant IDs after each step. There are more
// tenants than fit in one step.
func TestInterruptedAssignmentOfNumericTenantIDsResumes(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	ctx := t.Context()
	for i := range 120 {
		name := tenantID(string([]byte{'t', byte('a' + i/26), byte('a' + i%26)}))
		s.use(tenancy.TenantRef{ID: name}, 1)
		if i%2 == 0 {
			s.clock.move(time.Hour)
			s.tenantOfBefore(string(name))
		}
	}
	s.upgrade()
	for range 3 {
		for range 2 {
			_, err := s.NumberTenants(ctx)
			require.NoError(t, err)
		}
		s.restart()
	}
	s.number()
	require.Len(t, s.removed(), 120, "each name has usage from a removed tenant")
	numbers := make(map[tenancy.TenantNumber]bool)
	for _, r := range s.removed() {
		numbers[r.Tenant.Number] = true
	}
	list, _, err := s.ListTenants(ctx, "", 1000)
	require.NoError(t, err)
	for _, one := range list {
		numbers[one.Number] = true
	}
	require.Len(t, numbers, 180, "a number was given twice")
	require.False(t, numbers[0])
}
