package isolation

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/flotillakv/flotilla/placement/catalog/tenants"
	adminv1 "github.com/flotillakv/flotilla/proto/gen/flotilla/admin/v1"
	flotillav1 "github.com/flotillakv/flotilla/proto/gen/flotilla/v1"
	"github.com/flotillakv/flotilla/tenancy"
)

// TestSchedulesObeyTenantLimits checks that a changed tenant limit applies to an existing schedule, and that scheduled runs count as
// usage. After the tenant is suspended, the catalog must report the schedule's namespace as suspended.
func TestSchedulesObeyTenantLimits(t *testing.T) {
	t.Parallel()
	a := newTenant(t)
	protocol := overConnect{"Connect over HTTP 2", shared.node.APIURL(), "proto", nil, http2("")}
	limit := func(messages uint64) {
		_, err := admin(shared.owner).SetTenantLimits(t.Context(), &adminv1.SetTenantLimitsRequest{Tenant: a.name, Limits: &flotillav1.Limits{MessagesMax: messages}})
		require.NoError(t, err)
	}
	limit(1)
	putting, _ := methodNamed("ScheduleService.PutSchedule")
	require.Eventually(t, func() bool { // until the gateway knows the limit
		put := protocol.call(t.Context(), putting, a.key, &flotillav1.PutScheduleRequest{Schedule: &flotillav1.Schedule{
			Name: "s", When: &flotillav1.Schedule_Every{Every: durationpb.New(time.Second)}, Queue: "q", Overlap: flotillav1.Overlap_OVERLAP_ALLOW,
		}})
		limits, err := as(a.key).tenants.GetLimits(t.Context(), &flotillav1.GetLimitsRequest{})
		return put.err == nil && err == nil && limits.GetLimits().GetMessagesMax() == 1
	}, waitMax, 10*time.Millisecond)
	listing, _ := methodNamed("ScheduleService.ListRuns")
	newest := func() string {
		runs := protocol.call(t.Context(), listing, a.key, &flotillav1.ListRunsRequest{Name: "s"})
		require.NoError(t, runs.err)
		list := runs.message.Get(runs.message.Descriptor().Fields().ByName("runs")).List()
		if list.Len() == 0 {
			return "none"
		}
		run := list.Get(0).Message()
		return run.Get(run.Descriptor().Fields().ByName("skipped")).String()
	}
	require.Eventually(t, func() bool { return newest() == "queue full" }, waitMax, 10*time.Millisecond)
	limit(1000)
	require.Eventually(t, func() bool { return newest() == "" }, waitMax, 10*time.Millisecond, "the limit was raised")

	require.Eventually(t, func() bool { // a scheduled run counts as usage, although no client requested it
		usage, err := as(a.key).tenants.GetUsage(t.Context(), &flotillav1.GetUsageRequest{})
		return err == nil && usage.GetTotal().GetMessages() >= 2
	}, waitMax, 100*time.Millisecond)

	route, err := shared.node.Catalog().Route(t.Context(), tenancy.TenantID(a.name), "default")
	require.NoError(t, err)
	_, err = admin(shared.owner).SuspendTenant(t.Context(), &adminv1.SuspendTenantRequest{Tenant: a.name})
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		terms := shared.node.Catalog().TermsOf(t.Context(), []tenancy.NamespaceID{route.Namespace})
		return len(terms) == 1 && terms[0].Tenant.State == tenants.Suspended
	}, waitMax, 10*time.Millisecond)
}
