package node

import (
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/stretchr/testify/require"

	"github.com/flotillakv/flotilla/gateway/pipeline/meter"
	"github.com/flotillakv/flotilla/placement/catalog/namespaces"
	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	internalv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/internalv1"
	"github.com/flotillakv/flotilla/shards/machine"
	"github.com/flotillakv/flotilla/tenancy"
)

// One Raft command runs a limited number of schedules. Tenants share that limit fairly, even if one tenant has many more schedules due.
// Throttled schedules are retried as the rate limit of their tenant allows, and the schedules of a suspended tenant are retried after a
// delay.
func TestSchedulerSharesItsCapacityFairlyAmongTenants(t *testing.T) {
	t.Parallel()
	now := time.Now()
	n := scheduleAdmission{meter: meter.New(meter.Config{NodeID: "n1", Now: func() time.Time { return now }}, prometheus.NewRegistry())}
	n.isFull = func(tenancy.TenantID) bool { return false }
	loud := &tenants.Tenant{ID: "loud", Number: 1, State: tenants.Active, Limits: tenancy.Limits{RequestsPerSecond: 100, RequestsBurst: 150}}
	quiet := &tenants.Tenant{ID: "quiet", Number: 2, State: tenants.Active}
	suspended := &tenants.Tenant{ID: "suspended", Number: 3, State: tenants.Suspended}
	found := []namespaces.Terms{
		{NamespaceTerms: &internalv1.NamespaceTerms{NamespaceId: 10}, Tenant: loud},
		{NamespaceTerms: &internalv1.NamespaceTerms{NamespaceId: 11}, Tenant: quiet},
		{NamespaceTerms: &internalv1.NamespaceTerms{NamespaceId: 12}, Tenant: loud},
		{NamespaceTerms: &internalv1.NamespaceTerms{NamespaceId: 13}, Tenant: suspended},
	}
	tenants, metered := n.dueTenants(found, map[uint64]machine.DueSchedules{
		10: {Timers: 1000, Runs: 1000}, 11: {Timers: 300, Runs: 200}, 12: {Timers: 100, Runs: 100}, 13: {Timers: 2, Runs: 2},
	})
	require.Same(t, metered[10], metered[12])
	require.NotSame(t, metered[10], metered[11])
	metered[14].Sent(1) // a namespace that became due after the query
	got := make(map[uint64]*internalv1.NamespaceTerms)
	for _, one := range divideSlots(tenants, 1000) {
		got[one.GetNamespaceId()] = one
	}
	require.EqualValues(t, 300, got[11].GetTurns(), "a third of the turns, or less if it wants less")
	require.EqualValues(t, 200, got[11].GetRuns(), "the others are woken because a run has ended")
	require.EqualValues(t, 598, got[10].GetTurns())
	require.EqualValues(t, 100, got[12].GetTurns(), "a tenant's namespaces share its turns")
	require.EqualValues(t, 150, got[10].GetRuns(), "its burst")
	require.Zero(t, got[12].GetRuns())
	require.EqualValues(t, 10, got[10].GetApartMs(), "a hundred each second")
	require.Equal(t, got[10].GetLaterMs()+(598-150)*10, got[12].GetLaterMs(), "after those of the other namespace")
	require.EqualValues(t, 2, got[13].GetTurns())
	require.Zero(t, got[13].GetRuns())
	require.EqualValues(t, 30_000, got[13].GetLaterMs())
}
